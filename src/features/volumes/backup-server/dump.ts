/** Runs a volume's dump command in a container of its app. */
import { type BackupMethod, COMMAND_ANNOTATION, CONTAINER_ANNOTATION } from '../core/policy.ts'
import { VolumeError } from '../errors.ts'
import { podsUsing } from '../kubernetes/pods.ts'
import type { BackupServer } from './backup-server.ts'

/**
 * Runs the app's dump command, and returns the method with which the volume's files are then backed up. A dump replaces
 * the pause only if its file is named, because muster cannot otherwise check that the dump was written.
 */
export async function runDumpCommand(
  { api, exec }: BackupServer,
  claim: string,
  method: Extract<BackupMethod, { kind: 'dump' }>,
  signal: AbortSignal,
): Promise<BackupMethod> {
  const [container] = (await podsUsing(api, claim, method.container)).flatMap(({ writer }) => writer ?? [])
  if (container === undefined) {
    throw new VolumeError(
      `no running container ${method.container ? `named ${method.container} ` : ''}can write a dump to the volume before the backup`,
      `start the app, or ${method.container ? `correct the annotation ${CONTAINER_ANNOTATION}` : `remove the annotation ${COMMAND_ANNOTATION}`}`,
    )
  }
  await exec(container, method.command, signal)

  if (method.file !== undefined) return method
  return method.pauseMs === undefined ? { kind: 'live' } : { kind: 'paused', pauseMs: method.pauseMs }
}
