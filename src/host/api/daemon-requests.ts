import type { Artefact } from '../../core/file-sources.ts'
import { type Command, type CommandAnswer, no, yes } from '../../core/plan/commands.ts'
import type { OsRelease } from '../../core/plan/os.ts'
import { DatastoreError } from '../distribution/datastore-problems.ts'
import type { Distribution } from '../distribution/reconciler/reconciler.ts'
import type { Content } from '../downloads/content.ts'
import { ContentError } from '../downloads/errors.ts'
import { SlotError } from '../os/slot-engine.ts'
import { FailedImageError } from '../os/sources/conversions.ts'
import { uploadIn } from '../os/sources/upload-requests.ts'
import type { CommandIssuer, CoreDriver } from '../state/core-driver.ts'
import { resetDirectory } from '../state/reset.ts'
import type { AnswerOf } from './routes.ts'
import type { TakenFile } from './view.ts'

export async function kubeconfigOf(
  distribution: Distribution,
  address: string,
): Promise<AnswerOf<'kubeconfig'>> {
  try {
    return { ok: true, kubeconfig: await distribution.kubeconfig(address) }
  } catch (error) {
    if (!(error instanceof DatastoreError)) throw error
    const { message, hint } = error.problem
    return { ok: false, message, hint }
  }
}

export async function storedFile(take: Promise<Artefact>): Promise<TakenFile> {
  try {
    return { ok: true, sha256: (await take).sha256 }
  } catch (error) {
    if (!(error instanceof ContentError)) throw error
    return { ok: false, message: error.message, hint: error.hint }
  }
}

export async function uploadedBytes(bytes: Promise<number>): Promise<AnswerOf<'upload'>> {
  try {
    return { ok: true, bytes: await bytes }
  } catch (error) {
    if (!(error instanceof SlotError || error instanceof ContentError)) throw error
    return { ok: false, code: error.code, message: error.message, hint: error.hint }
  }
}

export async function offeredImage(
  offer: Promise<OsRelease>,
  source: string,
  content: Pick<Content, 'find'>,
): Promise<AnswerOf<'image'>> {
  try {
    return { ...(await offer), ok: true }
  } catch (error) {
    if (!(error instanceof SlotError || error instanceof ContentError)) throw error
    const refusal = { ok: false, message: error.message, hint: error.hint } as const
    if (error instanceof FailedImageError) return { ...refusal, needsRetry: true }
    const sha256 = uploadIn(source)
    const uploadPath = sha256 === undefined ? null : await content.find(sha256)
    return uploadPath === null ? refusal : { ...refusal, uploadPath }
  }
}

export async function withRefusal<Fields extends object>(
  work: Promise<Fields>,
): Promise<(Fields & { ok: true }) | { ok: false; message: string; hint: string }> {
  try {
    return { ...(await work), ok: true }
  } catch (error) {
    if (!(error instanceof SlotError || error instanceof ContentError)) throw error
    return { ok: false, message: error.message, hint: error.hint }
  }
}

/**
 * Sets `acceptDowntime` on a command if `accepts` is true. A signed command is not changed, because a change would
 * invalidate its signature.
 */
export function withDowntime(command: Command, { operator }: CommandIssuer, accepts: boolean): Command {
  if (operator !== null || !accepts) return command
  if (command.verb === 'act-run' || command.verb === 'run-all') return { ...command, acceptDowntime: true }
  if (command.verb !== 'upgrade') return command
  return { ...command, policy: { ...command.policy, acceptDowntime: true } }
}

export function adoptDisk(driver: CoreDriver): CommandAnswer {
  const isAsked = driver.status().problems.some((problem) => problem.code === 'state.other-machine')
  if (!isAsked) {
    const message = 'there is nothing to adopt: the state directory was created on this machine'
    return no(message, '`muster status` shows what this node is waiting for')
  }
  driver.handle({ kind: 'adopt' })
  return yes(
    'this machine has adopted the disk that was moved from another machine, and now uses the node identity on that disk',
  )
}

export async function resetMachine(
  driver: CoreDriver,
  stateDirectory: string,
  leave: () => Promise<void>,
): Promise<CommandAnswer> {
  await driver.leaveCluster()
  await leave()
  const { aside } = await resetDirectory(stateDirectory)
  return yes(
    `this machine’s state was moved to ${aside}, and nothing was deleted; \`systemctl restart muster\` or \`muster up\` starts the machine as a new node`,
  )
}
