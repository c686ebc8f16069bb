import { describe, expect, it } from 'vitest'
import {
  type BackupName,
  generateBackupName,
  NameReservations,
} from '../../../src/features/backups/backup-names.ts'
import { isNamedMuchNewer } from '../../../src/features/recovery/core/earlier-clusters.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'

/** Creates servers that see each other's reservations and backups. Those in `unreachable` do not answer. */
function servers(ids: readonly string[], unreachable: readonly string[] = []) {
  const saved: BackupName[] = []
  const clock = { ...SYSTEM_CLOCK, sleep: () => SYSTEM_CLOCK.sleep(0) }
  const reservations = new Map<string, NameReservations>()

  for (const id of ids) {
    const peers = ids
      .filter((other) => other !== id)
      .map((other) => ({
        id: other,
        name: other,
        hasReserved: async (name: string) => {
          await Promise.resolve()
          if (unreachable.includes(other)) throw new Error('no answer')
          return reservations.get(other)?.has(name)
        },
      }))
    const locations = {
      cluster: () => ({ self: { id }, servers: ids }),
      peersOf: () => peers,
      list: async () => ({ backups: saved.map((about) => ({ about })), silent: [] }),
    }
    reservations.set(id, new NameReservations(locations as never, clock))
  }

  const save = (id: string, name: string) =>
    reservations.get(id)?.withName(name, async (chosen) => void saved.push(chosen))
  return { saved, save }
}

describe('a name that the user chooses', () => {
  it('goes to exactly one of three servers that want it at the same time', async () => {
    const { saved, save } = servers(['a', 'b', 'c'])
    const results = await Promise.allSettled(['c', 'b', 'a'].map((id) => save(id, 'nightly')))
    expect(results.map(({ status }) => status)).toEqual(['rejected', 'rejected', 'fulfilled'])
    expect(saved).toEqual([{ name: 'nightly' }])
  })

  it('gets a suffix while a server is unreachable, and still counts as taken', async () => {
    const { saved, save } = servers(['a', 'b', 'c'], ['c'])
    await save('a', 'nightly')
    expect(saved).toEqual([
      { name: expect.stringMatching(/^nightly-[0-9a-f]{6}$/), requestedName: 'nightly' },
    ])
    await expect(save('b', 'nightly')).rejects.toThrow('already a backup called nightly')

    await save('a', 'x'.repeat(96))
    expect(saved[1]?.name).toHaveLength(96)
  })
})

it('generated names differ within one second, and a recovery still reads the time from them', () => {
  const now = Date.parse('2026-12-20T07:30:18Z')
  const name = generateBackupName('shop-12', now)
  expect(name).toMatch(/^shop-12-20261220-073018-/)
  expect(generateBackupName('shop-12', now)).not.toBe(name)
  expect([isNamedMuchNewer(name, 0), isNamedMuchNewer(name, now)]).toEqual([true, false])
})
