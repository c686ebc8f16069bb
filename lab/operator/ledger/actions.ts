/** What the operator types for each action. No command gets a flag that accepts a loss or skips a check. */
import * as z from 'zod'
import type { LabHost } from '../../machines/host.ts'
import type { LabView } from '../../machines/view.ts'
import { APP, CLAIM } from './app.ts'
import type { Copy } from './audit.ts'
import { undergo } from './incidents.ts'
import { type Scene, selfOf, type } from './scene.ts'
import type { Session } from './session.ts'
import type { Action } from './steps.ts'

/** Types the action's command, and returns whether it has succeeded. */
export async function perform(action: Action, scene: Scene): Promise<boolean> {
  const { session, audit, random, target, snapshots } = scene
  const succeeds = async (...words: string[]): Promise<boolean> =>
    (await type(scene, ...words)).exitCode === 0
  const departs = async (...words: string[]): Promise<boolean> =>
    (await succeeds(...words)) || ((await discardSetAside(scene)) && succeeds(...words))
  const { name } = selfOf(scene, target)
  const others = session.site.hosts.filter((host) => host !== target)
  const agents = others.filter((host) => selfOf(scene, host).role === 'agent')

  switch (action) {
    case 'node-remove':
    case 'node-demote':
    case 'node-reset':
      return departs(...action.split('-'), name, '--yes')
    case 'node-replace':
      return departs('node', 'replace', name, selfOf(scene, agents[0] ?? random.pick(others)).name, '--yes')
    case 'node-promote':
      return succeeds('node', 'promote', selfOf(scene, agents[0] ?? target).name, '--yes')
    case 'reset':
      return (await type({ ...scene, terminal: target }, 'reset', '--yes')).exitCode === 0
    case 'destroy-and-remove':
    case 'destroy-and-replace':
      return destroy(scene, action === 'destroy-and-replace')

    case 'volume-save':
      return saveVolume(scene)
    case 'volume-move':
      return succeeds('volume', 'move', CLAIM, '--to', name, '--yes')
    case 'volume-restore':
      if (scene.isInstalled) session.record({ kind: 'rewind-allowed', keeps: session.ledger.saved })
      return succeeds('volume', 'restore', CLAIM, '--yes')
    case 'volume-restore-older': {
      const { flags, rows } = random.pick(audit.retainedBackups())
      if (scene.isInstalled) session.record({ kind: 'rewind-allowed', keeps: rows })
      return succeeds('volume', 'restore', CLAIM, ...flags, '--yes')
    }
    case 'volume-get':
      return audit.download(scene.terminal, await pickCopy(scene), scene.timeoutMs)
    case 'volume-list':
      return (await succeeds('volume', 'list', '--set-aside')) && succeeds('volume', 'list', '--deleted')

    case 'snapshot-save': {
      const snapshot = `ledger-${snapshots.length}`
      const isSaved = await succeeds('snapshot', 'save', snapshot)
      if (isSaved) snapshots.push(snapshot)
      return isSaved
    }
    case 'snapshot-restore':
      return succeeds('snapshot', 'restore', random.pick(snapshots.slice(-2)), '--yes')

    case 'app-remove': {
      const isRemoved = await succeeds('app', 'remove', APP, '--yes')
      if (isRemoved && scene.isInstalled) session.record({ kind: 'saved', rows: session.ledger.rows })
      return isRemoved
    }
    case 'app-rollback':
      return succeeds('app', 'rollback', APP, '--yes')

    case 'token-rotate':
      return succeeds('token', 'rotate', '--yes')
    case 'k3s-upgrade':
      return succeeds('k3s', 'upgrade', await session.site.nextK3s(), '--yes')
    case 'os-upgrade':
      return succeeds('upgrade', ...(await session.site.nextImage()), '--yes')

    default:
      return undergo(action, scene)
  }
}

export const pinnedToken = async (session: Session): Promise<string> =>
  (await session.ask(['token', 'pin'])).trim()

const SavedVolume = z.object({ volume: z.object({ backup: z.object({ at: z.number() }) }) })

async function saveVolume(scene: Scene): Promise<boolean> {
  const { session, audit } = scene
  const { rows } = session.ledger
  const { exitCode, stdout } = await type(scene, 'volume', 'save', CLAIM, '--json')
  if (exitCode !== 0) return false

  const { at } = SavedVolume.parse(JSON.parse(stdout)).volume.backup
  session.record({ kind: 'saved', rows })
  audit.savedRows.set(at, rows)
  audit.backups = [...audit.backups, at]
  return true
}

/** Picks one of the newest backups, or a set-aside directory. */
async function pickCopy({ audit, random }: Scene): Promise<Copy> {
  const directories = await audit.setAside(CLAIM)
  return random.pick(directories.length > 0 && random.perMille(500) ? directories : audit.retainedBackups())
}

/**
 * Discards the target's set-aside copies, because they may block its departure. While the app is installed, the last audit
 * has shown that its own volume has all rows. Returns whether there were any copies.
 */
async function discardSetAside(scene: Scene): Promise<boolean> {
  if (!scene.isInstalled) return false
  const { name } = selfOf(scene, scene.target)
  const copies = (await scene.audit.setAside()).filter(({ machine }) => machine === name)
  for (const { path } of copies) await type(scene, 'volume', 'discard', name, path, '--yes')
  return copies.length > 0
}

/** Tells the oracle that a machine's disk is lost. If it had the volume, only the rows in backups must survive. */
export function recordLoss({ session, target }: Scene): void {
  const { saved } = session.ledger
  session.transcript.note(`the disk of ${target.name} is lost`)
  if (session.writer === target) session.record({ kind: 'rewind-allowed', keeps: saved })
  session.record({ kind: 'disk-lost' })
}

/** Follows "Remove or replace a machine" in docs/machines.md. */
async function destroy(scene: Scene, isReplaced: boolean): Promise<boolean> {
  const { session, target } = scene
  const token = await pinnedToken(session)
  await session.cutPower(target)
  recordLoss(scene)
  await untilUnreachable(scene, target)

  if (isReplaced) {
    await session.site.reinstall(target, token)
    await replaceFormerSelf(scene)
  } else {
    await endMembership(scene, 'remove')
  }
  return true
}

/** Waits until the target has joined as a new machine, and gives it its former name. */
export async function replaceFormerSelf(scene: Scene): Promise<void> {
  const { session, target } = scene
  const { id } = await session.until(`${target.name} has joined`, (view) => {
    const self = view.get(target.index)?.self
    return self?.stage === 'ready' && self.id !== selfOf(scene, target).id && self
  })
  await endMembership(scene, 'replace', id)
}

/** Repeats the command while the target's former ID is a member, because the leader may not have noticed its loss yet. */
async function endMembership(
  scene: Scene,
  subcommand: 'remove' | 'replace',
  ...more: string[]
): Promise<void> {
  const { id, name } = selfOf(scene, scene.target)
  await scene.session.until(`muster node ${subcommand} ${name}`, async (view) => {
    if (isMember(scene, view) === false) return true
    return (await type(scene, 'node', subcommand, id, ...more, '--yes')).exitCode === 0
  })
}

/** Whether the target is still a member with the ID that it had before the step. Undefined if the terminal is down. */
export const isMember = (scene: Scene, view: LabView): boolean | undefined =>
  view.get(scene.terminal.index)?.nodes.some(({ id }) => id === selfOf(scene, scene.target).id)

/** Waits until the operator's server has a leader, and shows the machine as unreachable. */
export async function untilUnreachable(scene: Scene, host: LabHost): Promise<void> {
  const { id } = selfOf(scene, host)
  await scene.session.until(`${host.name} is unreachable`, (view) => {
    const status = view.get(scene.terminal.index)
    const leader = status?.cluster.leader ?? id
    return leader !== id && !status?.nodes.some((node) => node.id === id && node.alive)
  })
}
