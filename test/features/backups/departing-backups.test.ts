/** Tests when a leaving server's datastore backups count as existing elsewhere (rule 33). */
import { expect, it } from 'vitest'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { departingBackups } from '../../../src/features/backups/departing-backups.ts'
import { defined } from '../../defined.ts'

const { signal } = new AbortController()

interface Case {
  /** The locations of the backup `monday`, before and after muster has offered it to the servers. */
  readonly places?: string[]
  readonly afterCopy?: string[]
  readonly servers?: string
  readonly isReachable?: boolean
  readonly silent?: string
  readonly cluster?: string
  readonly hasNewerBackup?: boolean
}

/** Returns the state of the data on the machine a, before and after muster has saved it. */
async function statesOf({
  places = ['a'],
  afterCopy,
  servers = 'ab',
  isReachable = true,
  ...more
}: Case): Promise<string> {
  const backup = (name: string, at: number, names: string[]) => ({
    id: name,
    about: { name, at, cluster: more.cluster ?? 'ours', isScheduled: true },
    places: names.map((place) => ({ name: place, verifiedAt: 1 })),
  })

  let current = places
  const context = {
    members: () => [...'ab'].map((id) => ({ id, name: id, role: servers.includes(id) ? 'server' : 'agent' })),
    status: () => ({ cluster: { id: 'ours' } }),
    config: { backups: { keep: 1 } },
    clock: { now: () => 3 },
  }
  const owner = departingBackups(context as never, {
    list: async () =>
      ({
        backups: [
          backup('monday', 1, current),
          ...(more.hasNewerBackup ? [backup('tuesday', 2, ['a', 'b'])] : []),
        ],
        silent: more.silent ? [{ name: more.silent, why: 'no answer' }] : [],
      }) as never,
    async copyToServers() {
      current = afterCopy ?? current
    },
  })

  const departure = { kind: 'remove', node: 'a' as NodeId, name: 'a', isReachable } as const
  const before = await defined(owner.departingData)(departure, signal)
  const after = await defined(owner.saveDepartingData)(departure, signal, () => undefined)
  return [before, after].map((data) => data[0]?.state ?? 'none').join(', then ')
}

it.each<[string, Case, string]>([
  ['another server has it', { places: ['a', 'b'] }, 'none, then none'],
  ['another server fetches it', { afterCopy: ['a', 'b'] }, 'pending, then none'],
  ['no server fetches it', {}, 'pending, then at-risk'],
  ['no server fetches it, but the bucket has it', { places: ['a', 'bucket'] }, 'pending, then none'],
  ['only the bucket has it', { places: ['bucket'] }, 'none, then none'],
  ['it has expired', { hasNewerBackup: true }, 'none, then none'],
  ['it is of another cluster', { cluster: 'theirs' }, 'none, then none'],
  ['the leaving server cannot be listed', { places: ['b'], silent: 'a' }, 'unknown, then unknown'],
  ['the bucket cannot be listed', { places: ['a', 'b'], silent: 'bucket' }, 'none, then none'],
  ['the leaving server is unreachable', { isReachable: false }, 'unknown, then unknown'],
  ['the only server is reset', { servers: 'a' }, 'none, then none'],
  ['the machine is an agent', { servers: 'b', silent: 'a' }, 'none, then none'],
])('a datastore backup on a leaving machine, if %s', async (_, circumstances, states) => {
  expect(await statesOf(circumstances)).toBe(states)
})
