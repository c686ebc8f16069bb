/** Tests when disaster recovery refuses to replace a cluster's datastore. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import type { BackupListing, ListedBackup } from '../../../src/features/backups/list-backups.ts'
import { RECOVERY_ROUTES } from '../../../src/features/recovery/api.ts'
import { recoveryFeature } from '../../../src/features/recovery/feature.ts'
import { newestOfLostCluster } from '../../../src/features/recovery/lost-cluster.ts'
import { NotRecovered } from '../../../src/features/recovery/not-recovered.ts'
import { prepareRecovery } from '../../../src/features/recovery/prepare.ts'
import { LOCAL_FILE_DENIED } from '../../../src/host/api/remote-access.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { testDirectory } from '../../directories.ts'

const DAY = 86_400_000
const NOW = Date.UTC(2026, 11, 20)

const backup = (cluster: string, daysAgo: number, more = {}): ListedBackup =>
  ({
    id: `${cluster}-${daysAgo}`,
    about: { name: `${cluster}-${daysAgo}`, cluster, network: 'shop', at: NOW - daysAgo * DAY, ...more },
    places: [],
  }) as never

const listingOf = (listing: Partial<BackupListing>): BackupListing => ({
  backups: [backup('lost', 1), backup('lost', 2)],
  silent: [],
  unreadable: [],
  ...listing,
})

/** Describes the only machine of the new cluster `ours`. */
const contextOf = ({ role = 'server', formedDaysAgo = 0, isDrill = false } = {}) =>
  ({
    status: () => ({ self: { role }, cluster: { id: 'ours' } }),
    members: () => [{ id: 'a', name: 'rack-1' }],
    ask: () => Promise.reject(new Error('no answer')),
    config: { backups: { isDrill } },
    driver: { plan: () => ({ history: [{ cause: 'initialised', at: NOW - formedDaysAgo * DAY }] }) },
    token: { all: () => [] },
    clock: { now: () => NOW },
  }) as never

describe('without the name of a backup, `snapshot recover`', () => {
  it('takes the lost cluster’s newest backup, even if a machine of the new cluster does not answer', () => {
    const listing = listingOf({ silent: [{ name: 'rack-1', why: 'no answer' }] })
    expect(newestOfLostCluster(contextOf(), listing, null).id).toBe('lost-1')
  })

  it.for<[string, Partial<BackupListing>, string]>([
    [
      'a folder cannot be listed',
      { silent: [{ name: '/mnt/usb', why: 'EIO' }] },
      'cannot list the backups in /mnt/usb',
    ],
    [
      'only this cluster has backups',
      { backups: [backup('ours', 0)] },
      'found no backup of an earlier cluster',
    ],
    [
      'two clusters have backups',
      { backups: [backup('lost', 1), backup('other', 1)] },
      'cannot tell which cluster',
    ],
    [
      'a much newer backup is unreadable',
      { unreadable: [{ name: 'shop-20261220-000000', place: 'usb' }] },
      'it is much newer than lost-1',
    ],
    [
      'the newest backup is dated in the future',
      { backups: [backup('lost', -1), backup('lost', 1)] },
      'is dated in the future',
    ],
  ])('chooses no backup if %s', ([, listing, message]) => {
    expect(() => newestOfLostCluster(contextOf(), listingOf(listing), null)).toThrow(message)
  })

  it('does not replace the data of a cluster that has made backups for over a week', () => {
    const listing = listingOf({ backups: [backup('ours', 0), backup('lost', 9)] })
    expect(() => newestOfLostCluster(contextOf({ formedDaysAgo: 8 }), listing, null)).toThrow(
      'over a week old',
    )
  })
})

describe('disaster recovery opens no backup', () => {
  function prepare(context: never, listing: Partial<BackupListing> = {}, stateDirectory = testDirectory()) {
    const backups = {
      list: async () => listingOf(listing),
      openWithImages: () => expect.fail('a backup was opened'),
    }
    const request = { from: null, token: null, keepsSettings: false }
    return prepareRecovery(
      context,
      backups as never,
      new NotRecovered(stateDirectory),
      request,
      new AbortController().signal,
    )
  }

  it('on an agent', async () => {
    await expect(prepare(contextOf({ role: 'agent' }))).rejects.toThrow('is not a server')
  })

  it('in a drill if a machine does not confirm that it is part of the drill', async () => {
    await expect(prepare(contextOf({ isDrill: true }))).rejects.toThrow(
      'rack-1 did not report the same value',
    )
  })

  it('if the cluster was already recovered, and then lists what that recovery left out', async () => {
    const directory = testDirectory()
    mkdirSync(join(directory, 'backups'))
    const missing = [{ what: 'the shared address', why: 'it is in use' }]
    const earlier = new NotRecovered(directory)
    earlier.previews.set('lost-1', missing)
    await earlier.recordRestore('lost-1')

    const backups = [backup('ours', 0, { restoredFrom: 'lost-1' }), backup('lost', 1)]
    expect(await prepare(contextOf(), { backups }, directory)).toEqual({ preview: null, missing })
  })
})

describe('the preview of a recovery', () => {
  /** Serves the recovery of a new cluster without a shared address, from a backup that has `address`. */
  function serveRecovery(address: string) {
    const settings = { ...CLUSTER, address }
    const openWithImages = vi.fn(async () => ({
      ...backup('lost', 1),
      setup: { settings, configured: settings, archives: [] },
      lostImages: [],
      otherSettings: {},
    }))
    const context = {
      ...(contextOf() as object),
      clock: SYSTEM_CLOCK,
      settings: () => CLUSTER,
      config: {
        stateDirectory: testDirectory(),
        backups: { isDrill: false, folder: null },
        settings: { cluster: CLUSTER },
        omittedKeys: ['address'],
      },
    }
    const backups = { list: async () => listingOf({}), bucket: () => null, openWithImages }
    const feature = recoveryFeature(
      context as never,
      backups as never,
      { webhook: {}, heartbeat: {} } as never,
    )
    onTestFinished(() => void feature.stop?.())

    const { method, path } = RECOVERY_ROUTES.prepareRecovery
    const route =
      feature.routes?.find((each) => each.method === method && each.path === path) ?? expect.fail()
    const prepare = async (from: string, isLocal: boolean) =>
      await route.handle(
        { from, token: null, keepsSettings: false } as never,
        new AbortController().signal,
        isLocal,
        null,
      )
    return { prepare, openWithImages }
  }

  it.for([
    ['is this server’s own', '127.0.0.1', 'it is this server’s own address'],
    ['is in none of this server’s LANs', '127.0.0.9', 'it is not in this server’s network'],
  ] as const)('leaves out a shared address that %s', { tags: ['iproute2'] }, async ([, address, why]) => {
    const answer = await serveRecovery(address).prepare('lost-1', false)
    expect(answer).toMatchObject({
      ok: true,
      missing: [{ what: `the setting address (${address})`, why: expect.stringContaining(why) }],
    })
    expect(answer).not.toHaveProperty('preview.wanted.address')
  })

  it('opens a file on the server only for a local caller', { tags: ['iproute2'] }, async () => {
    const { prepare, openWithImages } = serveRecovery('127.0.0.1')
    const file = join(testDirectory(), 'lost.backup')
    expect(await prepare(file, false)).toMatchObject({ ok: false, message: LOCAL_FILE_DENIED.message })
    expect(openWithImages).not.toHaveBeenCalled()

    expect(await prepare(file, true)).toMatchObject({ ok: true })
    expect(openWithImages).toHaveBeenCalledWith(file, null)
  })
})
