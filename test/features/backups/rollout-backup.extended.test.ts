/** Which steps need a backup, by the plans that real cores compute. */
import { describe, expect, it, vi } from 'vitest'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { beginOsRollout } from '../../../src/core/plan/changes/os.ts'
import { acceptedAnswer, type Command } from '../../../src/core/plan/commands.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../src/core/plan/os.ts'
import type { Plan } from '../../../src/core/plan/plan.ts'
import {
  backupBeforeCommand,
  backupBeforeImage,
  backupBeforeSettings,
} from '../../../src/features/backups/core/rollout-backup.ts'
import { sendWithBackup } from '../../../src/features/backups/guard-commands.ts'
import { leaderOf, planIn, runCommand, type TestWorld } from '../../core/harness.ts'
import { agentsOf, orderOf, reconcileUntil, running, serversOf } from '../../core/k3s-harness.ts'
import { defined } from '../../defined.ts'

const [OLDER, CURRENT, NEWER] = ['v1.30.1+k3s1', 'v1.30.2+k3s1', 'v1.30.3+k3s1']
const ROTATE: Command = { verb: 'rotate', acceptDowntime: false }
const OTHER_ARGS = { server: { ...defaultKubernetesSettings().server, args: ['--debug'] } }

const cluster = (count = 3) => running({ count }, { version: CURRENT })
const planOf = (world: TestWorld): Plan => planIn(leaderOf(world)).plan

const changeTo = (world: TestWorld, changes: object): Command => ({
  verb: 'config',
  settings: { k3s: { ...defined(planOf(world).settings.k3s), ...changes } },
  acceptDowntime: false,
  allowDowngrade: true,
})

function change(world: TestWorld, changes: object): void {
  expect(runCommand(world, leaderOf(world), changeTo(world, changes))).toMatchObject({ ok: true })
}

/** Runs until a server holds the disruption lock, but has not taken its snapshot. Returns the backup that it makes. */
function backupOfFirstServer(world: TestWorld) {
  reconcileUntil(
    world,
    () => planOf(world).act !== null,
    () => ({ snapshot: null }),
  )
  world.pass(2_000)
  return backupBeforeSettings(planOf(world), defined(planOf(world).act).node)
}

describe('the backup before a settings rollout', () => {
  it.each([
    ['is required for a newer version', { version: NEWER }, true],
    ['is required for another build of the same version', { version: 'v1.30.2+k3s2' }, true],
    ['is required for an unknown version', { version: null }, true],
    ['is optional for an older patch version', { version: OLDER }, false],
    ['is optional for other arguments', OTHER_ARGS, false],
  ])('%s', async (_, changes, isRequired) => {
    const world = await cluster()
    change(world, changes)
    expect(backupOfFirstServer(world)).toMatchObject({ isRequired })
  })

  it('is optional for the rollback of an unfinished upgrade, but not for a change that keeps the new version', async () => {
    const world = await cluster()
    change(world, { version: NEWER })
    const upgradeBackup = backupOfFirstServer(world)

    change(world, OTHER_ARGS)
    expect(backupOfFirstServer(world)).toEqual(upgradeBackup)
    change(world, { version: CURRENT })
    expect(backupOfFirstServer(world)).toEqual({ ...upgradeBackup, isRequired: false })
  })

  it('is required for a token rotation, and only the first server may make it with the previous k3s token', async () => {
    const world = await cluster()
    runCommand(world, leaderOf(world), ROTATE)
    expect(backupOfFirstServer(world)).toMatchObject({ isRequired: true })

    const mayBackUp = () =>
      world.actors.filter((actor) => orderOf(actor).isRotationPending).map(({ id }) => id)
    const first = defined(planOf(world).act).node
    expect(mayBackUp()).toEqual([first])
    reconcileUntil(
      world,
      () => planOf(world).rollout?.moved.length === 1,
      ({ id }) => (id === first ? {} : null),
    )
    world.pass(2_000)
    expect(mayBackUp()).toEqual([])
  })
})

it('only a server with an embedded datastore makes a backup before an OS upgrade, and none does before a rollback', async () => {
  const world = await cluster(5)
  const [server, agent] = [defined(serversOf(world)[0]).id, defined(agentsOf(world)[0]).id]
  const target = { version: 'v2', images: [] }
  const os = beginOsRollout(planOf(world), { target, policy: DEFAULT_ROLLOUT_POLICY }, null)
  const plan = { ...planOf(world), os }
  const withSettings = (changes: Partial<Plan['settings']>): Plan => ({
    ...plan,
    settings: { ...plan.settings, ...changes },
  })

  expect(backupBeforeImage(plan, server)).toMatchObject({ isRequired: true })
  expect(backupBeforeImage(withSettings({ distribution: 'etcd', k3s: null }), server)).toMatchObject({
    isRequired: true,
  })
  expect(backupBeforeImage(plan, agent)).toBeNull()
  expect(backupBeforeImage({ ...plan, os: { ...os, isBack: true } }, server)).toBeNull()
  expect(backupBeforeImage(withSettings({ distribution: 'none', k3s: null }), server)).toBeNull()
  const external = { ...defaultKubernetesSettings(), external: true }
  expect(backupBeforeImage(withSettings({ k3s: external }), server)).toBeNull()
})

it('only a server with an embedded datastore makes a backup before a command, and only with --drain', async () => {
  const world = await cluster(5)
  const [server, agent] = [defined(serversOf(world)[0]).id, defined(agentsOf(world)[0]).id]
  const run = { words: ['true'], reboots: false, drains: true, timeoutMs: 60_000, acceptDowntime: false }
  expect(runCommand(world, leaderOf(world), { verb: 'run-all', ...run })).toMatchObject({ ok: true })
  const plan = planOf(world)
  const withCommand = (changes: object): Plan => ({
    ...plan,
    errand: { ...defined(plan.errand), ...changes },
  })

  const backup = backupBeforeCommand(plan, server)
  expect(backup).toMatchObject({ isRequired: true })
  expect(backupBeforeCommand(withCommand({ attempt: 999 }), server)).toEqual(backup)
  expect(backupBeforeCommand(withCommand({ number: 999 }), server)).not.toEqual(backup)
  expect(backupBeforeCommand(withCommand({ drains: false }), server)).toBeNull()
  expect(backupBeforeCommand(plan, agent)).toBeNull()
  expect(
    backupBeforeCommand({ ...plan, settings: { ...plan.settings, distribution: 'none' } }, server),
  ).toBeNull()
})

describe('if backups fail, a machine', () => {
  async function attempt(world: TestWorld, command: Command, self = leaderOf(world).id) {
    const fail = () => Promise.reject(new Error('the disk is full'))
    const send = vi.fn(async () => acceptedAnswer('sent'))
    const backups = { beforeChange: fail, beforeRotation: fail, tryOnServers: fail }
    const answer = await sendWithBackup(command, { plan: planOf(world), self }, backups, send)
    expect(send).toHaveBeenCalledTimes(answer.ok ? 1 : 0)
    return answer.message
  }

  it('refuses a token rotation, also during other work, which could end before the leader decides', async () => {
    const world = await cluster(5)
    expect(await attempt(world, ROTATE)).toMatch(/not rotated.*the disk is full/)
    expect(await attempt(world, ROTATE, defined(agentsOf(world)[0]).id)).toMatch(
      /not rotated.*the servers cannot.*the disk is full/,
    )
    change(world, OTHER_ARGS)
    expect(await attempt(world, ROTATE)).toMatch(/while a rollout is under way|lock \d+ is held/)
  })

  it('refuses an upgrade that would inherit the snapshot of another change, but accepts other settings', async () => {
    const world = await cluster()
    expect(await attempt(world, changeTo(world, { version: NEWER }))).toBe('sent')
    change(world, OTHER_ARGS)
    backupOfFirstServer(world)

    expect(await attempt(world, changeTo(world, { version: NEWER }))).toMatch(
      /cannot change.*the disk is full/,
    )
    expect(await attempt(world, changeTo(world, { server: defaultKubernetesSettings().server }))).toBe('sent')
  })
})
