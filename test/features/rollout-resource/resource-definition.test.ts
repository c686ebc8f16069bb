import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import * as z from 'zod'
import { checkDefinition } from '../../../lab/kubernetes/custom-resources.ts'
import { Kube } from '../../../lab/kubernetes/objects.ts'
import { rolloutSpecSchema } from '../../../src/features/rollout-resource/resource.ts'
import {
  ROLLOUT_API_VERSION,
  ROLLOUT_CRD,
} from '../../../src/features/rollout-resource/resource-definition.ts'

const EXAMPLE = new URL('../../../config/kubernetes/rollout.yaml', import.meta.url)
const example = z
  .looseObject({ apiVersion: z.string(), kind: z.string(), spec: z.looseObject({}) })
  .parse(parse(readFileSync(EXAMPLE, 'utf8')))

const [{ schema }] = ROLLOUT_CRD.spec.versions
const { spec: structure } = schema.openAPIV3Schema.properties
/** Validates against the CRD's schema only, as the API server does. */
const asServer = z.fromJSONSchema(JSON.parse(JSON.stringify(structure)))

describe('the Rollout CRD', () => {
  it('is accepted as a valid CustomResourceDefinition by the tests’ fake Kubernetes API server', () => {
    expect(() => checkDefinition(Kube.parse(ROLLOUT_CRD))).not.toThrow()
    const { spec, ...rest } = ROLLOUT_CRD
    expect(() => checkDefinition(Kube.parse({ ...rest, spec: { ...spec, group: 'muster' } }))).toThrow(
      /group/,
    )
  })

  it('has a description for every spec field', () => {
    const { properties } = z
      .object({ properties: z.record(z.string(), z.looseObject({ description: z.string() })) })
      .parse(structure)
    expect(Object.keys(properties).sort()).toEqual(Object.keys(rolloutSpecSchema.shape).sort())
  })

  it('accepts the example resource', () => {
    expect(example).toMatchObject({ apiVersion: ROLLOUT_API_VERSION, kind: ROLLOUT_CRD.spec.names.kind })
    expect(rolloutSpecSchema.strict().parse(example.spec)).toMatchObject({ version: 'v2', canary: 1 })
    expect(asServer.parse(example.spec)).toMatchObject(example.spec)
  })

  it.each([
    ['no images', { images: [] }],
    ['an image without a digest', { images: ['https://files.example.org/os-v2.img'] }],
    ['a local directory as its image', { images: ['dir:/root'] }],
    ['an unknown value in `state`', { state: 'Gone' }],
    ['maxUnavailable: 0', { maxUnavailable: 0 }],
    ['a fractional canary count', { canary: 0.5 }],
    ['a unitless healthDeadline', { healthDeadline: '90' }],
  ])('rejects a spec that has %s, as does the controller’s validation', (_, wrong) => {
    const spec = { ...example.spec, ...wrong }
    expect(asServer.safeParse(spec).success).toBe(false)
    expect(rolloutSpecSchema.safeParse(spec).success).toBe(false)
  })
})
