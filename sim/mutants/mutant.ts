/** A planted bug is a small patch that is applied to the core's source as the module loads. */

interface Also {
  /** Defaults to the file of the first patch. */
  readonly file?: string
  readonly from: string
  readonly to: string
}

export interface Mutant {
  readonly name: string
  /** The corpus schedule that exposes the bug, if it is not named after the bug. */
  readonly schedule?: string
  /** Only seeds of this kind reach the changed code, so other seeds are skipped. */
  readonly seedKind?:
    | 'slots'
    | 'guarded-commands'
    | 'quorum-losses'
    | 'address'
    | 'failover'
    | 'mixed'
    | 'racks'
    | 'manifests'
    | 'shutdowns'
    | 'disks'
  /** The path, relative to src/core. */
  readonly file: string
  /** The text to replace, which must occur exactly once in the file. */
  readonly from: string
  readonly to: string
  /** Further changes, which disable other checks that would mask the bug. */
  readonly also?: Also | readonly Also[]
}

export interface Patch {
  readonly file: string
  readonly from: string
  readonly to: string
}

/** All changes of this mutant. */
export const patchesOf = ({ file, from, to, also }: Mutant): Patch[] => [
  { file, from, to },
  ...(also === undefined ? [] : [also].flat().map((more) => ({ file, ...more }))),
]
