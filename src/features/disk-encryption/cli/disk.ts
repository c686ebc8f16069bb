/** Implements `muster disk`, which checks and unlocks encrypted disks. */

import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { type Context, type JsonOption, withJson } from '../../../cli/framework/context.ts'
import { EXIT } from '../../../cli/framework/errors.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { promptUser } from '../../../cli/terminal/confirm.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { readLine } from '../../../cli/terminal/stdin.ts'
import { SCREEN_COLUMNS, wrapText } from '../../../cli/terminal/terminal.ts'
import { EncryptionError } from '../../../host/os/encrypted-layout/errors.ts'
import {
  DATA_MAPPER_NAME,
  type EncryptedDiskPaths,
  encryptedDiskPaths,
  isEncrypted,
} from '../../../host/os/encrypted-layout/paths.ts'
import { checkDisk, formatDisk, lockedDiskInfo, unlockWithRecoveryKey, unlockWithServers } from '../unlock.ts'

const MAPPED_DEVICE = `/dev/mapper/${DATA_MAPPER_NAME}`
const POLL_INTERVAL_MS = 200

const CHECK_HELP = `
Exit codes: 0 the disk is protected and every unlock server can unlock it, 1 otherwise. JSON output: {"isProtected",
"recoveryKey", "keepers": [{"name", "fault"}]}. "keepers" lists the unlock servers, and "fault" is an error or null.`

const OPEN_HELP = `
Use this command in the recovery system, or for a disk in another computer that has cryptsetup and jose. It reads the
recovery key from stdin, and makes the data available as ${MAPPED_DEVICE}. You do not need it during a normal boot, because a
locked machine prompts for the key on its console and over SSH.

Exit codes: 0 success, 1 failure. JSON output: {"ok": true}.

Examples:
  muster disk open --test
  muster disk open /dev/sdb6`

interface OpenOptions extends JsonOption {
  readonly test?: true
}

export function addDisk(program: Command, context: Context): void {
  const disk = program
    .command('disk')
    .helpGroup(HELP_GROUPS.repair)
    .summary('check or unlock an encrypted disk')
    .description('Checks or unlocks this machine’s encrypted disk. See docs/encryption.md.')
    .usage('<command> [options]')
    .helpCommand(false)
  withJson(disk.command('check'))
    .summary('test the unlock servers of this machine’s disk')
    .description('Tests each server that can unlock this machine’s encrypted disk at boot.')
    .addHelpText('after', CHECK_HELP)
    .action((options: JsonOption) => check(options, context))
  withJson(disk.command('open'))
    .argument('[device]', 'the partition "persistent" (default: this machine’s)')
    .summary('unlock a disk with the recovery key')
    .description('Unlocks an encrypted disk with the recovery key.')
    .option('--test', 'verify the key without unlocking the disk')
    .addHelpText('after', OPEN_HELP)
    .action((device: string | undefined, options: OpenOptions) => open(device, options, context))
  disk
    .command('wait', { hidden: true })
    .summary('wait until an unlock server has unlocked the disk')
    .description(
      'Encrypts the disk if it is new, and waits until it is unlocked. muster-disk.service runs this command.',
    )
    .option('--seconds <number>', 'stop waiting after this many seconds, and still exit with 0')
    .action(({ seconds }: { readonly seconds?: string }) =>
      waitUntilUnlocked(Number(seconds ?? Number.POSITIVE_INFINITY), context),
    )
}

function localDiskPaths(): EncryptedDiskPaths {
  if (isEncrypted('/')) return encryptedDiskPaths('/')
  throw existsSync(encryptedDiskPaths('/').run)
    ? new EncryptionError('only root can use the disk encryption keys', 'run the command with `sudo`')
    : new EncryptionError(
        'this machine’s disk is not encrypted',
        'to encrypt the disk, move the machine’s volumes away, remove it from the cluster, and reinstall it from an image with `disk_encryption: true`, which erases the disk',
      )
}

async function check({ json }: JsonOption, { io, print, printJson, setExitCode }: Context): Promise<void> {
  const result = await checkDisk(localDiskPaths(), io.stopSignal())
  const { isProtected, recoveryKey, keepers: unlockServers } = result
  if (
    !isProtected ||
    unlockServers.length === 0 ||
    unlockServers.some(({ fault: error }) => error !== null)
  ) {
    setExitCode(EXIT.failed)
  }
  if (json) return printJson(result)

  print(
    `${isProtected ? 'protected: the disk is encrypted' : 'not yet protected: the disk unlocks itself'}; the name of its recovery key is ${recoveryKey}`,
  )
  for (const { name, fault: error } of unlockServers) {
    print(sanitizeText(error === null ? `${name} unlocks it` : `${name}: ${error}`))
  }
}

async function open(
  requestedDevice: string | undefined,
  { test, json }: OpenOptions,
  context: Context,
): Promise<void> {
  const { io } = context
  const device = requestedDevice ?? localDiskPaths().device
  const enteredKey = await (io.stdin.isTTY
    ? promptUser('Recovery key:', io)
    : readLine(io.stdin, (line) => line.trim() !== ''))

  await unlockWithRecoveryKey(device, enteredKey, test ? null : DATA_MAPPER_NAME)
  if (json) context.printJson({ ok: true })
  else context.print(test ? 'this key unlocks the disk' : 'the disk is unlocked')
}

async function waitUntilUnlocked(seconds: number, { print }: Context): Promise<void> {
  const paths = localDiskPaths()
  // Encrypt the disk if it is new and still locked (`shut`).
  if (existsSync(paths.isNew) && existsSync(paths.shut)) await formatDisk(paths)
  const { keepers: unlockServers, recoveryKey, addresses } = await lockedDiskInfo(paths)
  const ended = new AbortController()

  const showPrompt = async (): Promise<void> => {
    const deadline = performance.now() + seconds * 1_000
    // Show the prompt until the unlocked disk appears in /dev/mapper. Polling also detects that another process has
    // unlocked the disk with the recovery key.
    for (
      let displayedText = '';
      !existsSync(MAPPED_DEVICE) && performance.now() < deadline && !ended.signal.aborted;
      await sleep(POLL_INTERVAL_MS)
    ) {
      const text = [
        `The disk of ${hostname()} is locked. ${unlockServers.length === 0 ? 'It has no unlock server' : `It waits for ${unlockServers.join(' or ')}`}.`,
        `Its addresses: ${addresses().join(' ') || 'none; check the network cable'}`,
        `To unlock it yourself, type the recovery key ${recoveryKey} here or in \`ssh root@ADDRESS\`, and press Enter. The input is hidden.`,
      ]
        .flatMap((line) => wrapText('', sanitizeText(line), SCREEN_COLUMNS))
        .join('\n')
      if (text !== displayedText) print(`\n${text}`)
      displayedText = text
    }
  }

  const end = (): void => ended.abort()
  await Promise.all([
    showPrompt().finally(end),
    unlockWithServers(paths, DATA_MAPPER_NAME, ended.signal),
  ]).finally(end)
}
