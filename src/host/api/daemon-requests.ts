/** Implements API requests to the daemon's components, and turns their expected errors into refusals. */
import type { Artefact } from '../../core/file-sources.ts'
import { acceptedAnswer, type Command, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import type { OsRelease } from '../../core/plan/os.ts'
import { DatastoreError } from '../distribution/datastore-problems.ts'
import type { Distribution } from '../distribution/reconciler/reconciler.ts'
import type { Content } from '../downloads/content.ts'
import { ContentError } from '../downloads/errors.ts'
import { SlotError } from '../os/slot-engine.ts'
import { FailedImageError } from '../os/sources/conversions.ts'
import { parseUploadChecksum } from '../os/sources/upload-requests.ts'
import type { CommandIssuer, CoreDriver } from '../state/core-driver.ts'
import { resetDirectory } from '../state/reset.ts'
import type { AnswerOf } from './routes.ts'
import type { StoredFileAnswer } from './view.ts'

export async function kubeconfigAnswer(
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

export async function storedFileAnswer(storing: Promise<Artefact>): Promise<StoredFileAnswer> {
  try {
    return { ok: true, sha256: (await storing).sha256 }
  } catch (error) {
    if (!(error instanceof ContentError)) throw error
    return { ok: false, message: error.message, hint: error.hint }
  }
}

export async function uploadAnswer(uploading: Promise<number>): Promise<AnswerOf<'upload'>> {
  try {
    return { ok: true, bytes: await uploading }
  } catch (error) {
    if (!(error instanceof SlotError || error instanceof ContentError)) throw error
    return { ok: false, code: error.code, message: error.message, hint: error.hint }
  }
}

export async function imageAnswer(
  preparing: Promise<OsRelease>,
  source: string,
  content: Pick<Content, 'find'>,
): Promise<AnswerOf<'image'>> {
  try {
    return { ...(await preparing), ok: true }
  } catch (error) {
    if (!(error instanceof SlotError || error instanceof ContentError)) throw error

    const refusal = { ok: false, message: error.message, hint: error.hint } as const
    if (error instanceof FailedImageError) return { ...refusal, needsRetry: true }
    const sha256 = parseUploadChecksum(source)
    const uploadPath = sha256 === undefined ? null : await content.find(sha256)
    return uploadPath === null ? refusal : { ...refusal, uploadPath }
  }
}

/** Turns an operation's result into an API answer, and an expected image or content error into a refusal. */
export async function withRefusal<Fields extends object>(
  operation: Promise<Fields>,
): Promise<(Fields & { ok: true }) | { ok: false; message: string; hint: string }> {
  try {
    return { ...(await operation), ok: true }
  } catch (error) {
    if (!(error instanceof SlotError || error instanceof ContentError)) throw error
    return { ok: false, message: error.message, hint: error.hint }
  }
}

/**
 * Sets `acceptDowntime` on a command if `acceptsDowntime` is true. A signed command is not changed, because a change
 * would invalidate its signature.
 */
export function withAcceptedDowntime(
  command: Command,
  { operator }: CommandIssuer,
  acceptsDowntime: boolean,
): Command {
  if (operator !== null || !acceptsDowntime) return command
  if (command.verb === 'act-run' || command.verb === 'run-all') return { ...command, acceptDowntime: true }
  if (command.verb !== 'upgrade') return command
  return { ...command, policy: { ...command.policy, acceptDowntime: true } }
}

/** Makes this machine accept a state directory that was created on other hardware. */
export function adoptDisk(driver: CoreDriver): CommandAnswer {
  const needsAdoption = driver.status().problems.some((problem) => problem.code === 'state.other-machine')
  if (!needsAdoption) {
    const message = 'there is nothing to adopt: the state directory was created on this machine'
    return refusedAnswer(message, '`muster status` shows what this node is waiting for')
  }

  driver.handle({ kind: 'adopt' })
  return acceptedAnswer(
    'this machine has adopted the disk that was moved from another machine, and now uses the node identity on that disk',
  )
}

/** Leaves the cluster, stops the daemon's components and services, and moves the state directory aside. */
export async function resetMachine(
  driver: CoreDriver,
  stateDirectory: string,
  stopComponents: () => Promise<void>,
): Promise<CommandAnswer> {
  await driver.leaveCluster()
  await stopComponents()

  const { backupDirectory } = await resetDirectory(stateDirectory)
  return acceptedAnswer(
    `this machine’s state was moved to ${backupDirectory}, and nothing was deleted; \`systemctl restart muster\` or \`muster up\` starts the machine as a new node`,
  )
}
