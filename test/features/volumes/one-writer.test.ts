import { expect, it } from 'vitest'
import type { Pairing, Revocation } from '../../../src/features/volumes/core/pairing.ts'
import type { LocalVolume } from '../../../src/features/volumes/core/record.ts'
import { writePairings } from '../../../src/features/volumes/kubernetes/pairings.ts'
import { previewOneWriter, requireOneWriter } from '../../../src/features/volumes/standby/one-writer.ts'
import { till, viewOf } from './backup-fixtures.ts'
import { idleServer } from './idle-server.ts'
import { annotated, PAIRING } from './pairing-fixtures.ts'

interface Case {
  readonly volume?: LocalVolume
  readonly pairings?: readonly Pairing[]
  readonly unreachable?: string
  readonly answer?: Revocation
  readonly isPrimaryOff?: boolean
}

/** Returns the calls that the check has made. By default, the primary is unreachable, and its lease has ended. */
async function check(setting: Case, gate = requireOneWriter): Promise<unknown[]> {
  const { volume = annotated('d'), pairings = [PAIRING], unreachable = 'd', answer = 'revoked' } = setting
  const calls: unknown[] = []
  const call = async ({ name }: { name: string }, procedure: string, request: object) => {
    calls.push({ name, procedure, ...request })
    return answer
  }
  const server = {
    ...idleServer().server,
    clock: { now: () => 0, monotonic: () => 0, sleep: () => new Promise<void>(() => undefined) },
    view: () => viewOf('a', {}, unreachable),
    call: call as never,
  }

  await writePairings(server.api, null, pairings)
  await gate(server, [volume], setting.isPrimaryOff === true, new AbortController().signal)
  return calls
}

it.each<[string, Case, string]>([
  ['the standby is unreachable too', { unreachable: 'bd' }, 'b does not confirm'],
  ['the lease has not ended', { answer: 'leased' }, 'may have renewed the lease'],
  ['the primary has reported no fence', { answer: 'unfenced' }, 'd has not confirmed'],
  ['the claim has no pairing', { pairings: [] }, 'no standby'],
  [
    'a restored datastore has brought the pairing back',
    { pairings: [{ ...PAIRING, epoch: 0 }] },
    'no standby',
  ],
  [
    'the annotation is gone, but not the pairing',
    { volume: till('d'), answer: 'leased' },
    'renewed the lease',
  ],
])('a restore needs --primary-is-off if %s', async (_, setting, reason) => {
  await expect(check(setting)).rejects.toThrow(reason)
  await expect(check(setting, previewOneWriter)).rejects.toThrow(reason)
  expect(await check({ ...setting, isPrimaryOff: true })).toEqual([])
})

it.each<[string, Case]>([
  ['without failover', { volume: till('d'), pairings: [] }],
  ['that awaits its disaster recovery', { volume: annotated('d', { cluster: 'lost' }), pairings: [] }],
  [
    'whose failover is stuck on a lost standby',
    { pairings: [{ ...PAIRING, move: 'failover' }], unreachable: 'bd' },
  ],
])('a claim %s is restored without a question', async (_, setting) => {
  expect(await check(setting)).toEqual([])
})

it('only the job takes the standby’s promise, and not its preview', async () => {
  expect(await check({}, previewOneWriter)).toMatchObject([{ name: 'b', isDryRun: true }])
  expect(await check({})).toMatchObject([{ name: 'b', procedure: 'revokeLease', isDryRun: false }])
})

it('a primary that answers must confirm that no pod uses the volume, whatever the operator says', async () => {
  expect(await check({ unreachable: '', isPrimaryOff: true })).toMatchObject([
    { name: 'd', procedure: 'requireUnused' },
  ])
})
