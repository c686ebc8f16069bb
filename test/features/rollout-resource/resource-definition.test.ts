import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import * as z from 'zod'
import { checkDefinition } from '../../../lab/kubernetes/custom-resources.ts'
import { Kube } from '../../../lab/kubernetes/objects.ts'
import { specSchema } from '../../../src/features/rollout-resource/resource.ts'
import { API_VERSION, DEFINITION } from '../../../src/features/rollout-resource/resource-definition.ts'

const EXAMPLE = new URL('../../../config/kubernetes/rollout.yaml', import.meta.url)
const example = z
  .looseObject({ apiVersion: z.string(), kind: z.string(), spec: z.looseObject({}) })
  .parse(parse(readFileSync(EXAMPLE, 'utf8')))

const [{ schema }] = DEFINITION.spec.versions
const { spec: structure } = schema.openAPIV3Schema.properties
/** By nothing but the definition, like the API server. */
const asServer = z.fromJSONSchema(JSON.parse(JSON.stringify(structure)))

describe('the definition of Rollouts', () => {
  it('is one that the API server takes', () => {
    expect(() => checkDefinition(Kube.parse(DEFINITION))).not.toThrow()
    const { spec, ...rest } = DEFINITION
    expect(() => checkDefinition(Kube.parse({ ...rest, spec: { ...spec, group: 'muster' } }))).toThrow(
      /group/,
    )
  })

  it('explains every key', () => {
    const { properties } = z
      .object({ properties: z.record(z.string(), z.looseObject({ description: z.string() })) })
      .parse(structure)
    expect(Object.keys(properties).sort()).toEqual(Object.keys(specSchema.shape).sort())
  })

  it('lets the example in', () => {
    expect(example).toMatchObject({ apiVersion: API_VERSION, kind: DEFINITION.spec.names.kind })
    expect(specSchema.strict().parse(example.spec)).toMatchObject({ version: 'v2', canary: 1 })
    expect(asServer.parse(example.spec)).toMatchObject(example.spec)
  })

  it.each([
    ['no images', { images: [] }],
    ['an image without a digest', { images: ['https://files.example.org/os-v2.img'] }],
    ['a file of the leading server', { images: ['dir:/root'] }],
    ['a state that there is not', { state: 'Gone' }],
    ['no agent at once', { maxUnavailable: 0 }],
    ['half a canary', { canary: 0.5 }],
    ['a deadline without a unit', { healthDeadline: '90' }],
  ])('keeps out what has %s, as muster does', (_, wrong) => {
    const spec = { ...example.spec, ...wrong }
    expect(asServer.safeParse(spec).success).toBe(false)
    expect(specSchema.safeParse(spec).success).toBe(false)
  })
})
