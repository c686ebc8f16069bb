/**
 * Saves and restores what flatcar-update changes outside the partitions (init: bin/flatcar-update; update_engine:
 * flatcar-postinst). It unmasks update_engine, replaces every line of update.conf that contains `SERVER=`, and creates
 * the file that makes kured reboot the machine. It restores none of this if it fails.
 */
import * as z from 'zod'
import { runOrThrow, type Shell } from '../shell.ts'

export const UPDATE_ENGINE = 'update-engine.service'
export const REBOOT_REQUIRED = '/run/reboot-required'
const CONFIG = '/etc/flatcar/update.conf'
const DOWNLOADS = '/var/tmp/flatcar-update'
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
    serverLines: (await configLines(shell)).filter((line) => line.includes('SERVER=')),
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

  const lines = await configLines(shell)
  const kept = lines.filter((line) => !TEMPORARY_SERVER.test(line))
  const isEditedSince = kept.some((line) => line.startsWith('SERVER='))
  const missing = saved.serverLines.filter((line) => !kept.includes(line))
  const restored = [...kept, ...missing.filter((line) => !isEditedSince || !line.startsWith('SERVER='))]
  if (restored.join('\n') !== lines.join('\n')) await writeConfig(shell, restored)

  await runOrThrow(shell, 'rm', ['-rf', DOWNLOADS, ...(saved.isRebootRequired ? [] : [REBOOT_REQUIRED])])
}

async function configLines(shell: Shell): Promise<string[]> {
  const text = (await shell.read(CONFIG)) ?? ''
  return text === '' ? [] : text.replace(/\n$/, '').split('\n')
}

/** Replaces update.conf atomically. The copy keeps the file's mode, because the file may contain a password. */
async function writeConfig(shell: Shell, lines: readonly string[]): Promise<void> {
  const temporary = `${CONFIG}.new`
  const input = lines.map((line) => `${line}\n`).join('')
  if ((await shell.read(CONFIG)) !== null) await runOrThrow(shell, 'cp', ['-p', CONFIG, temporary])
  await runOrThrow(shell, 'dd', [`of=${temporary}`, 'conv=fsync'], { input })
  await runOrThrow(shell, 'mv', [temporary, CONFIG])
  await runOrThrow(shell, 'sync', ['/etc/flatcar'])
}
