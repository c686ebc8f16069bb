/**
 * Releases in the notation of a system's tool, `ref:…`: a release, a revision, a branch. The tool downloads
 * them; muster only checks the notation.
 */
import { SlotError, type StageTarget } from '../slot-engine.ts'
import type { SlotKind } from '../slot-settings.ts'

/** With a date, it fits the plan's limit for names. */
const LENGTH_MAX = 200
/** The same for versions. */
const VERSION_MAX = 110

interface NativeForm {
  /** The tool must not take it for an option. */
  readonly form: RegExp
  readonly example: string
  /** May name something else tomorrow. */
  readonly moving?: RegExp
}

const RPM_OSTREE: NativeForm = {
  form: /^\w[\w.-]*(?::\w[\w./-]*)?$/,
  example: '41.20250101.3.0 or fedora:fedora/41/x86_64/iot',
  moving: /:/,
}

const NATIVE_FORMS: Partial<Record<SlotKind, NativeForm>> = {
  ostree: {
    form: /^\w[\w.-]*:\w[\w./-]*(?:@[0-9a-f]{64})?$/,
    example: 'debian:stable/amd64 or debian:stable/amd64@COMMIT',
    moving: /^[^@]+$/,
  },
  'rpm-ostree': RPM_OSTREE,
  atomic: RPM_OSTREE,
  flatcar: { form: /^\d+(?:\.\d+){2}$/, example: '4081.2.0' },
  'transactional-update': { form: /^(?:dup|up|patch)$/, example: 'dup', moving: /./ },
  snap: { form: /^[a-z0-9][a-z0-9-]*=\d{1,9}$/, example: 'pc-kernel=1234' },
  k3os: { form: /^v\d[\w.+-]*$/, example: 'v0.21.5-k3s2r1' },
  exec: { form: /^\w[!-~]*$/, example: 'v2' },
}

export const nativeReference = (source: string): string | null =>
  source.startsWith('ref:') ? source.slice(4) : null

export function checkNativeReference(kind: SlotKind, words: string): string {
  const known = NATIVE_FORMS[kind]
  if (known !== undefined && words.length <= LENGTH_MAX && known.form.test(words)) return words
  throw new SlotError(
    'MUSTER_E_SLOT_SOURCE',
    known === undefined
      ? `the slots of this machine (${kind}) do not support ref:`
      : `${kind} does not support ref:${words.slice(0, LENGTH_MAX)}`,
    known === undefined ? 'give an image, as `muster upgrade --help` says' : `such as ref:${known.example}`,
  )
}

/**
 * The release's name in the whole cluster. Fixed references keep theirs, so a machine that runs it has
 * nothing to do. A branch is named by its commit at the time of the command; other moving references get a
 * new name with each command.
 */
export function nameOfNativeReference(
  kind: SlotKind,
  words: string,
  now: Date,
): Pick<StageTarget, 'digest' | 'version'> {
  const date = now.toISOString()
  const commit = /@([0-9a-f]{64})$/.exec(words)?.[1]
  if (commit === undefined && NATIVE_FORMS[kind]?.moving?.test(words) === true)
    return { digest: `${words} ${date}`, version: `${words.slice(0, VERSION_MAX)} ${date.slice(0, 10)}` }
  return { digest: commit ?? words, version: words.slice(0, VERSION_MAX) }
}
