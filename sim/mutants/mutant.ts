/** A planted bug: one small change of the core's source, made while it is loaded. */

interface Also {
  /** Null: the same file as in the first patch. */
  readonly file?: string
  readonly from: string
  readonly to: string
}

export interface Mutant {
  readonly name: string
  /** Only seeds of this kind reach the changed code, one in a dozen. Others are not played. */
  readonly plays?:
    | 'slots'
    | 'errands'
    | 'ruins'
    | 'address'
    | 'failover'
    | 'mixed'
    | 'manifests'
    | 'shutdowns'
    | 'disks'
  /** The path, relative to src/core. */
  readonly file: string
  /** Text that stands in exactly one place of the file. */
  readonly from: string
  readonly to: string
  /** Further changes, where another check of the core catches one bug alone. */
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
