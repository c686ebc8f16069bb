/**
 * Saves and restores what flatcar-update changes outside the partitions (init: bin/flatcar-update; update_engine:
 * flatcar-postinst). It unmasks update_engine, replaces every line of update.conf that contains `SERVER=`, and creates
 * the file that makes kured reboot the machine. It restores none of this if it fails.
 */
import * as z from 'zod'
import { runOrThrow, type Shell } from '../shell.ts'

export const UPDATE_ENGINE = 'update-engine.service'
export const REBOOT_REQUIRED = '/run/reboot-required'
const UPDATE_CONF = '/etc/flatcar/update.conf'
const DOWNLOAD_DIRECTORY = '/var/tmp/flatcar-update'
/** Matches the lines that flatcar-update writes. Any other server was set by the owner. */
const TEMPORARY_SERVER = /^SERVER=(?:disabled|http:\/\/localhost:\d+\/update)$/

export const flatcarSettingsSchema = z.object({
  serverLines: z.array(z.string()),
  /** The output of `systemctl is-enabled` for update_engine. */
  unitState: z.string(),
  isRebootRequired: z.boolean(),
})
export type FlatcarSettings = z.infer<typeof flatcarSettingsSchema>

export async function readFlatcarSettings(shell: Shell): Promise<FlatcarSettings> {
  const { stdout } = await shell.run('systemctl', ['is-enabled', UPDATE_ENGINE])
  return {
    serverLines: (await readConfigLines(shell)).filter((line) => line.includes('SERVER=')),
    unitState: stdout.trim(),
    isRebootRequired: (await shell.read(REBOOT_REQUIRED)) !== null,
  }
}

export async function restoreFlatcarSettings(shell: Shell, saved: FlatcarSettings): Promise<void> {
  // Mask the service first, so that it cannot fetch an update from the restored server.
  if (saved.unitState.startsWith('masked')) {
    const scope = saved.unitState === 'masked-runtime' ? ['--runtime'] : []
    await runOrThrow(shell, 'systemctl', ['mask', '--now', ...scope, UPDATE_ENGINE])
  }

  const lines = await readConfigLines(shell)
  const keptLines = lines.filter((line) => !TEMPORARY_SERVER.test(line))
  const hasOwnerSetServer = keptLines.some((line) => line.startsWith('SERVER='))
  const missingServerLines = saved.serverLines.filter((line) => !keptLines.includes(line))
  const restoredLines = [
    ...keptLines,
    ...missingServerLines.filter((line) => !hasOwnerSetServer || !line.startsWith('SERVER=')),
  ]
  if (restoredLines.join('\n') !== lines.join('\n')) await writeConfig(shell, restoredLines)

  await runOrThrow(shell, 'rm', [
    '-rf',
    DOWNLOAD_DIRECTORY,
    ...(saved.isRebootRequired ? [] : [REBOOT_REQUIRED]),
  ])
}

async function readConfigLines(shell: Shell): Promise<string[]> {
  const text = (await shell.read(UPDATE_CONF)) ?? ''
  return text === '' ? [] : text.replace(/\n$/, '').split('\n')
}

/** Replaces update.conf atomically. The copy keeps the file's mode, because the file may contain a password. */
async function writeConfig(shell: Shell, lines: readonly string[]): Promise<void> {
  const temporary = `${UPDATE_CONF}.new`
  const input = lines.map((line) => `${line}\n`).join('')
  if ((await shell.read(UPDATE_CONF)) !== null) await runOrThrow(shell, 'cp', ['-p', UPDATE_CONF, temporary])
  await runOrThrow(shell, 'dd', [`of=${temporary}`, 'conv=fsync'], { input })
  await runOrThrow(shell, 'mv', [temporary, UPDATE_CONF])
  await runOrThrow(shell, 'sync', ['/etc/flatcar'])
}
