/** The order of test files: those that take minutes first, or one of them would run alone at the end. */
import { basename } from 'node:path'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** The others follow by their last duration, or by size. */
const LONG = [
  'demo-modes',
  'survival',
  'rollout',
  'hostile',
  'installed',
  'formation',
  'events',
  'backups',
  'kairos',
  'etcd',
  'relayed',
  'joining',
  'cloned-disks',
  'two-operators',
  'encrypted-disks',
  'proxy',
  'nat',
]

const placeOf = ({ moduleId }: TestSpecification): number => {
  const place = LONG.indexOf(basename(moduleId).replace(/\..*/, ''))
  return place === -1 ? LONG.length : place
}

export class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return (await super.sort(files)).toSorted((a, b) => placeOf(a) - placeOf(b))
  }
}
