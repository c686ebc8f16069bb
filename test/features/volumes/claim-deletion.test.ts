/** Tests the guards with which commands protect the volumes of the claims that they delete. */
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../sim/engine/defaults.ts'
import { CLAIM_ROUTES } from '../../../src/features/volumes/api.ts'
import {
  claimsToBackUp,
  requireFinalBackupsCopied,
  untilClaimsDeleted,
  withClaimBackups,
} from '../../../src/features/volumes/cli/claim-deletion.ts'
import type { ClaimState } from '../../../src/features/volumes/core/claims.ts'
import type { ListedVolume } from '../../../src/features/volumes/core/listing.ts'
import { FinalBackups } from '../../../src/features/volumes/final-backups.ts'
import { connectToDaemon } from '../../../src/host/api/client.ts'
import { bindRoutes } from '../../../src/host/api/routing.ts'
import { useDaemon } from '../../cli/daemon.ts'

const lab = useDaemon()
const CLAIM = 'shop/till'
const DELETED = [{ kind: 'PersistentVolumeClaim', namespace: 'shop', name: 'till' }]
const REFUSAL = { ok: false, message: 'Kubernetes is busy', hint: 'wait' } as const
const STATE: ClaimState = {
  claim: CLAIM,
  parents: [`PersistentVolumeClaim ${CLAIM}`],
  isDeleted: false,
  isInUse: false,
  error: null,
}
const VOLUME: ListedVolume = {
  claim: CLAIM,
  machine: 'rack-2',
  isAlive: true,
  path: '/storage/till',
  isScheduled: true,
  backup: null,
  places: [],
  problems: [],
  order: null,
  outcome: { id: '1', ok: true, message: 'shop/till is saved', hint: '' },
}

type Handlers = Parameters<typeof bindRoutes<typeof CLAIM_ROUTES>>[1]
let notes: string[]
let timeout: AbortController
const context = {
  connect: () => connectToDaemon(lab().socket),
  printNote: (note: string) => notes.push(note),
  io: { timeout: () => timeout.signal },
} as never

/** Starts a daemon with these claim routes. */
async function serve(handlers: Partial<Handlers>): Promise<void> {
  const { daemon } = lab()
  const defaults: Handlers = {
    claims: () => ({ ok: true, claims: [STATE] }),
    holdClaims: () => ({ ok: true }),
    reserveVolume: () => REFUSAL,
  }
  const routes = [...bindRoutes(CLAIM_ROUTES, { ...defaults, ...handlers }), ...daemon.featureRoutes()]
  daemon.featureRoutes = () => routes
  await lab().start()
}

function failing(): never {
  throw new Error('the daemon has failed')
}

beforeEach(() => {
  const { daemon } = lab()
  notes = []
  timeout = new AbortController()
  daemon.planSettings = {
    index: 4,
    settings: { ...CLUSTER, maxNodes: 9, distribution: 'k3s', volumeBackupsMs: 0 },
  }
  daemon.localVolumes = () => ({ ok: true, volumes: [VOLUME], unsaved: [], notCopied: [] })
  daemon.orderVolume = () => ({
    ok: true,
    id: '1',
    from: 'rack-2',
    to: 'rack-2',
    backup: null,
    pods: [],
    warnings: [],
  })
})

describe('before a command deletes a claim, it', () => {
  it.for([
    ['refuses', () => REFUSAL],
    ['fails', failing],
  ] as const)('stops if the daemon %s to list the claims, unless backups are skipped', async ([, claims]) => {
    await serve({ claims })
    await expect(claimsToBackUp(DELETED, {}, context)).rejects.toThrow('cannot back up the volumes')
    expect(await claimsToBackUp(DELETED, { skipVolumeBackup: true }, context)).toEqual([])
  })

  it('lists the claims again if Kubernetes is busy once', async () => {
    await serve({
      claims: vi.fn<Handlers['claims']>(() => ({ ok: true, claims: [STATE] })).mockReturnValueOnce(REFUSAL),
    })
    expect(await claimsToBackUp(DELETED, {}, context)).toEqual([CLAIM])
  })

  it('stops if the volume cannot be backed up', async () => {
    lab().daemon.orderVolume = () => ({ ...REFUSAL, message: 'rack-2 is unreachable' })
    await serve({})
    await expect(claimsToBackUp(DELETED, {}, context)).rejects.toThrow('shop/till: rack-2 is unreachable')
  })

  it('stops if the backup fails', async () => {
    const outcome = { id: '1', ok: false, message: 'the disk is full', hint: '' }
    lab().daemon.localVolumes = () => ({ ok: true, volumes: [{ ...VOLUME, outcome }], unsaved: [] })
    await serve({})
    const send = vi.fn()
    await expect(withClaimBackups([CLAIM], {}, context, send)).rejects.toThrow('the disk is full')
    expect(send).not.toHaveBeenCalled()
  })

  it.for([
    ['refuses', () => REFUSAL],
    ['fails', failing],
  ] as const)('stops if the daemon %s to hold the claim for its final backup', async ([, holdClaims]) => {
    await serve({ holdClaims })
    const send = vi.fn()
    await expect(withClaimBackups([CLAIM], {}, context, send)).rejects.toThrow('cannot back up shop/till')
    expect(send).not.toHaveBeenCalled()
  })
})

it('--skip-volume-backup releases the claim before the deletion, and only warns if that fails', async () => {
  const steps: unknown[] = []
  await serve({ holdClaims: (request) => (steps.push(request) === 1 ? REFUSAL : { ok: true }) })
  await withClaimBackups([CLAIM], { skipVolumeBackup: true }, context, async () => void steps.push('deleted'))
  expect(steps).toEqual([{ claims: [CLAIM], isHeld: false }, 'deleted'])
  expect(notes.at(-1)).toContain('the servers may still back up shop/till')
})

describe('after a command has deleted a claim, it', () => {
  const terminating = (state: Partial<ClaimState>) =>
    ({ ok: true, claims: [{ ...STATE, isDeleted: true, ...state }] }) as { ok: true; claims: ClaimState[] }

  it('fails if the final backup fails', async () => {
    await serve({ claims: () => terminating({ error: 'the disk is full' }) })
    await expect(untilClaimsDeleted([CLAIM], 1, {}, context)).rejects.toMatchObject({
      message: 'the disk is full',
      hint: expect.stringContaining('muster keeps the claim'),
    })
  })

  it('names the pod that the final backup waits for when its timeout ends', async () => {
    await serve({ claims: () => terminating({ pod: 'till on rack-2' }) })
    const waiting = untilClaimsDeleted([CLAIM], 1, {}, context)
    await expect.poll(() => notes).toContain('Waiting for the pod till on rack-2 to end.')
    timeout.abort()
    await expect(waiting).rejects.toThrow('has not finished: it waits for the pod till on rack-2')
  })

  it('does not take an unreadable list of claims for an empty one', async () => {
    const claims = vi.fn(() => REFUSAL)
    await serve({ claims })
    const waiting = untilClaimsDeleted([CLAIM], 1, {}, context)
    await expect.poll(() => claims).toHaveBeenCalled()
    timeout.abort()
    await expect(waiting).rejects.toThrow('has not finished')
  })

  it('says so if it cannot tell whether the final backup is off site', async () => {
    lab().daemon.localVolumes = () => REFUSAL
    await serve({ claims: () => ({ ok: true, claims: [] }) })
    await untilClaimsDeleted([CLAIM], 1, {}, context)
    expect(notes.at(-1)).toContain('cannot tell whether the final backup is off site')
  })
})

describe('the cluster’s bucket is not removed', () => {
  const notCopied = [{ claim: CLAIM, message: 'a backup is missing from it', hint: '' }]

  it.for<[string, Partial<Handlers>, object | null]>([
    ['the claims cannot be listed', { claims: () => REFUSAL }, null],
    [
      'the final backup of shop/till has not finished',
      { claims: () => ({ ok: true, claims: [{ ...STATE, isDeleted: true }] }) },
      null,
    ],
    ['the volumes cannot be listed', {}, REFUSAL],
    ['a backup is missing from it', {}, { ok: true, volumes: [], unsaved: [], notCopied }],
  ])('while %s, unless backups are skipped', async ([reason, handlers, listing]) => {
    if (listing !== null) lab().daemon.localVolumes = () => listing as never
    await serve(handlers)
    await expect(requireFinalBackupsCopied({}, context)).rejects.toThrow(
      `the bucket stays, because ${reason}`,
    )
    await requireFinalBackupsCopied({ skipVolumeBackup: true }, context)
  })
})

it('an agent that reaches no server cannot confirm that a deletion spares all claims', async () => {
  const agent = {
    status: () => ({ self: { id: 'a', role: 'agent' }, nodes: [] }),
    distribution: () => null,
    clock: { sleep: async () => undefined },
    log: () => undefined,
  }
  const withServer = () => Promise.reject(new Error('this machine does not run the Kubernetes API'))
  const backups = new FinalBackups(agent as never, { withServer } as never)
  onTestFinished(() => backups.stop())
  await expect(backups.holdClaimsOf(DELETED)).rejects.toThrow('does not run the Kubernetes API')
})
