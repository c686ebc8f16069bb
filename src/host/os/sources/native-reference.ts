/** Validates `ref:…` sources: versions, revisions or branches that the system's own update tool downloads. */
import { SlotError, type StageTarget } from '../slot-engine.ts'
import type { SlotKind } from '../slot-settings.ts'

/** The maximum length of a `ref:…` upgrade source. It must fit in a rollout's `digest` field with a timestamp added. */
const REFERENCE_LENGTH_MAX = 200
/** OS version strings are truncated to this length, so that they fit in a rollout's `version` with a date added. */
const VERSION_LENGTH_MAX = 110

interface NativeForm {
  /**
   * Matches the version or branch names that the OS update tool accepts. It must reject a leading hyphen, which the
   * tool would parse as an option.
   */
  readonly pattern: RegExp
  readonly example: string
  /** Matches mutable references, such as branches, whose target can change over time. */
  readonly mutablePattern?: RegExp
}

const RPM_OSTREE: NativeForm = {
  pattern: /^\w[\w.-]*(?::\w[\w./-]*)?$/,
  example: '41.20250101.3.0 or fedora:fedora/41/x86_64/iot',
  mutablePattern: /:/,
}

const NATIVE_FORMS: Partial<Record<SlotKind, NativeForm>> = {
  ostree: {
    pattern: /^\w[\w.-]*:\w[\w./-]*(?:@[0-9a-f]{64})?$/,
    example: 'debian:stable/amd64 or debian:stable/amd64@COMMIT',
    mutablePattern: /^[^@]+$/,
  },
  'rpm-ostree': RPM_OSTREE,
  atomic: RPM_OSTREE,
  flatcar: { pattern: /^\d+(?:\.\d+){2}$/, example: '4081.2.0' },
  'transactional-update': { pattern: /^(?:dup|up|patch)$/, example: 'dup', mutablePattern: /./ },
  snap: { pattern: /^[a-z0-9][a-z0-9-]*=\d{1,9}$/, example: 'pc-kernel=1234' },
  k3os: { pattern: /^v\d[\w.+-]*$/, example: 'v0.21.5-k3s2r1' },
  exec: { pattern: /^\w[!-~]*$/, example: 'v2' },
}

export const nativeReference = (source: string): string | null =>
  source.startsWith('ref:') ? source.slice(4) : null

export function checkNativeReference(kind: SlotKind, ref: string): string {
  const nativeForm = NATIVE_FORMS[kind]
  if (nativeForm !== undefined && ref.length <= REFERENCE_LENGTH_MAX && nativeForm.pattern.test(ref)) {
    return ref
  }
  throw new SlotError(
    'MUSTER_E_SLOT_SOURCE',
    nativeForm === undefined
      ? `this machine’s OS update mechanism (${kind}) does not support ref: sources`
      : `${kind} does not support ref:${ref.slice(0, REFERENCE_LENGTH_MAX)}`,
    nativeForm === undefined
      ? 'specify an image instead, as described in `muster upgrade --help`'
      : `use a reference such as ref:${nativeForm.example}`,
  )
}

/**
 * Derives the ID (`digest`) and display version of the OS release in a `ref:…` source. Machines compare the ID to tell
 * whether they already run the release. An unpinned branch gets a timestamp in its ID, so it always counts as new.
 */
export function nameOfNativeReference(
  kind: SlotKind,
  ref: string,
  now: Date,
): Pick<StageTarget, 'digest' | 'version'> {
  const date = now.toISOString()
  const commit = /@([0-9a-f]{64})$/.exec(ref)?.[1]
  if (commit === undefined && NATIVE_FORMS[kind]?.mutablePattern?.test(ref) === true) {
    return { digest: `${ref} ${date}`, version: `${ref.slice(0, VERSION_LENGTH_MAX)} ${date.slice(0, 10)}` }
  }
  return { digest: commit ?? ref, version: ref.slice(0, VERSION_LENGTH_MAX) }
}
