/** Finds the PersistentVolumeClaims that a change may create, directly or through a StatefulSet. */

import * as z from 'zod'
import { identifyManifestObject } from '../../../config/manifest/read-manifest.ts'
import type { ReturningClaim, ReturningClaims } from '../../volumes/cli/claim-restore.ts'
import { parseBackupPolicy } from '../../volumes/core/policy.ts'
import { claimSpecSchema } from '../../volumes/core/reservation.ts'
import type { AppObject } from '../app-report.ts'
import type { AppChange } from './compute-change.ts'
import { toAppObject } from './manifest-source.ts'
import { cachedManifestValues } from './parse-cache.ts'

/** Bounds the number of claims that a mistyped `replicas` makes muster look up. */
const REPLICAS_MAX = 1_000

const claimObjectSchema = z.object({
  metadata: z.object({ name: z.string(), annotations: z.record(z.string(), z.string()).nullish() }),
  spec: claimSpecSchema,
})

const statefulSetSchema = z.object({
  spec: z.object({
    replicas: z.int().min(0).nullish(),
    ordinals: z.object({ start: z.int().optional() }).nullish(),
    volumeClaimTemplates: z.array(claimObjectSchema),
    persistentVolumeClaimRetentionPolicy: z.object({ whenScaled: z.string().optional() }).nullish(),
  }),
})

const helmChartSchema = z.object({ spec: z.object({ targetNamespace: z.string() }) })

export function findReturningClaims({ name: appName, target, added }: AppChange): ReturningClaims {
  const { chart } = target
  const defaultNamespace = chart?.release.namespace ?? 'default'
  const namespaceOf = (object: AppObject): string => object.namespace ?? defaultNamespace

  // An upgrade of a Helm release deletes no claim, so only the claims of a removed release can be missing.
  if (chart !== undefined && chart.rendered === null) {
    const owner = { namespace: defaultNamespace, description: `the chart ${appName}` }
    return { claims: [], definedVolumes: [], unknownOwners: chart.release.rendered === null ? [owner] : [] }
  }

  const objects = cachedManifestValues(chart?.rendered ?? target.text).flatMap((value) => {
    const identified = identifyManifestObject(value)
    if (identified === null) return []

    const object = toAppObject(identified)
    const isSame = (other: AppObject): boolean =>
      other.kind === object.kind && other.name === object.name && namespaceOf(other) === namespaceOf(object)
    return { ...object, namespace: namespaceOf(object), value, isAdded: added?.some(isSame) ?? true }
  })

  return {
    claims: objects.flatMap(claimsOf),
    definedVolumes: objects.flatMap(({ kind, name }) => (kind === 'PersistentVolume' ? name : [])),
    unknownOwners: objects
      .filter(({ group, isAdded }) => isAdded && isCustomGroup(group))
      .map(({ kind, name, namespace, value }) => ({
        namespace: helmChartSchema.safeParse(value).data?.spec.targetNamespace ?? namespace,
        description: `the ${kind} ${name}`,
      })),
  }
}

const isCustomGroup = (group: string): boolean => group.includes('.') && !group.endsWith('.k8s.io')

interface TargetObject extends AppObject {
  readonly value: unknown
  readonly isAdded: boolean
}

function claimsOf({ group, kind, namespace, name, value, isAdded }: TargetObject): ReturningClaim[] {
  // The owner has declared the data of a claim without backups disposable.
  const unlessDisposable = (claimName: string, { metadata, spec }: z.infer<typeof claimObjectSchema>) =>
    parseBackupPolicy(metadata.annotations ?? {}).method === null
      ? []
      : [{ claim: `${namespace}/${claimName}`, spec }]

  if (kind === 'PersistentVolumeClaim' && isAdded) {
    // Kubernetes refuses a claim that lacks these fields.
    const claim = claimObjectSchema.safeParse(value).data
    return claim === undefined ? [] : unlessDisposable(name, claim)
  }

  const set =
    group === 'apps' && kind === 'StatefulSet' ? statefulSetSchema.safeParse(value).data?.spec : undefined
  if (set === undefined || !(isAdded || set.persistentVolumeClaimRetentionPolicy?.whenScaled === 'Delete'))
    return []

  const length = Math.min(set.replicas ?? 1, REPLICAS_MAX)
  return Array.from({ length }, (_, index) => index + (set.ordinals?.start ?? 0)).flatMap((ordinal) =>
    set.volumeClaimTemplates.flatMap((template) =>
      unlessDisposable(`${template.metadata.name}-${name}-${ordinal}`, template),
    ),
  )
}
