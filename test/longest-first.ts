/** Starts the slowest test files first, so that no slow file runs alone at the end. */
import { basename } from 'node:path'
import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** The files to start first. Vitest orders the remaining files by their last duration, or by size. */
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

const rankOf = ({ moduleId }: TestSpecification): number => {
  const rank = LONG.indexOf(basename(moduleId).replace(/\..*/, ''))
  return rank === -1 ? LONG.length : rank
}

export class LongestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return (await super.sort(files)).toSorted((a, b) => rankOf(a) - rankOf(b))
  }
}
