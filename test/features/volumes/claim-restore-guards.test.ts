/** Checks when a rollback must not restore a claim, and which failures stop it. */

import { expect, it, vi } from 'vitest'
import {
  planClaimRestores,
  type RestoreOptions,
  restoreClaims,
} from '../../../src/features/volumes/cli/claim-restore.ts'
import { DaemonApiError } from '../../../src/host/api/errors.ts'
import { backupOn, CLAIM } from './backup-fixtures.ts'

const RETURNING = { claim: CLAIM, spec: {} as never }
const BACKUP = backupOn('b', 1)

/** A daemon that reports these states of the claim's volume, one after the other. */
function daemon(states: string[], silent: object[] = []) {
  const routes = {
    reserveVolume: async () => ({ ok: true, state: states.shift() ?? 'empty' }),
    volumeBackups: async () => ({ ok: true, backups: [BACKUP], silent }),
    deletedClaims: async () => ({ ok: true, claims: [CLAIM, 'shop/other'] }),
    localVolumes: async () => ({ ok: true, volumes: [] }),
    orderVolume: vi.fn(async () => ({ ok: false, message: 'a restore was requested', hint: '' })),
  }
  const client = { routes: () => routes, status: async () => ({ cluster: { id: 'ours' } }) }
  const context = { connect: () => client, printNote: () => undefined } as never
  const plan = (
    options: RestoreOptions = {},
    unknownOwners: { namespace: string; description: string }[] = [],
  ) => planClaimRestores({ claims: [RETURNING], definedVolumes: [], unknownOwners }, options, context)
  return { routes, context, plan }
}

it('no restore is planned for a claim that has data', async () => {
  expect(await daemon(['has-data']).plan()).toEqual([])
})

it.for([[['has-data']], [['empty', 'has-data']]])(
  'a claim that has got data since the plan is not overwritten: %j',
  async ([states = []]) => {
    const { routes, context } = daemon([...states])
    await restoreClaims([{ ...RETURNING, backup: BACKUP, doubt: null }], {}, context)
    expect(routes.orderVolume).not.toHaveBeenCalled()
  },
)

it('a doubtful backup is not restored', async () => {
  const { routes, context } = daemon([])
  const restoring = restoreClaims([{ ...RETURNING, backup: BACKUP, doubt: 'it is empty' }], {}, context)
  await expect(restoring).rejects.toThrow('it is empty')
  expect(routes.orderVolume).not.toHaveBeenCalled()
})

it('a backup folder that does not exist casts no doubt on the newest backup', async () => {
  const { plan } = daemon([], [{ name: 'usb', why: 'it does not exist', isMissing: true }])
  expect(await plan()).toMatchObject([{ backup: BACKUP, doubt: null }])
})

it('other deleted claims stop only a rollback whose objects may create claims', async () => {
  const { plan, routes } = daemon([])
  const owners = [{ namespace: 'shop', description: 'the Cluster db' }]
  await expect(plan({}, owners)).rejects.toThrow('the deleted shop/other would')
  expect(await plan({ mayBeNew: true }, owners)).toHaveLength(1)

  routes.deletedClaims = () => Promise.reject(new Error('a server is off'))
  expect(await plan()).toHaveLength(1)
})

const BUCKET_DOWN = { ok: true, backups: [], silent: [{ name: 'bucket', why: 'it is down' }] }
const API_DOWN = { ok: false, message: 'the API is down', hint: '' }

it.for([
  ['the listing fails', API_DOWN, 'the API is down'],
  ['one location cannot be listed', BUCKET_DOWN, 'the backups on bucket could not be listed'],
] as const)(
  'a site’s claim is not taken for a new one if %s, unless it has its data',
  async ([, listing, reason]) => {
    const { routes, plan } = daemon(['no-volume', 'has-data'])
    routes.volumeBackups = async () => listing as never
    await expect(plan({ mayBeNew: true })).rejects.toThrow(reason)
    expect(await plan({ mayBeNew: true })).toEqual([])
  },
)

it('a rollback stops if the state of a volume is unknown', async () => {
  const { routes, plan } = daemon([])
  routes.reserveVolume = () =>
    Promise.reject(new DaemonApiError('MUSTER_E_API_INTERNAL', 'the daemon has failed', ''))
  await expect(plan()).rejects.toThrow('the daemon has failed')
})
