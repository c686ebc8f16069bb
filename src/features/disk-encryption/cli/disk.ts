import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { type Context, type JsonOption, withJson } from '../../../cli/framework/context.ts'
import { EXIT } from '../../../cli/framework/errors.ts'
import { ask } from '../../../cli/terminal/confirm.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import { readLine } from '../../../cli/terminal/stdin.ts'
import { SCREEN_COLUMNS, wrapped } from '../../../cli/terminal/terminal.ts'
import { EncryptionError } from '../../../host/os/encrypted-layout/errors.ts'
import {
  type DiskPlaces,
  diskPlaces,
  isEncrypted,
  MAPPED_NAME,
} from '../../../host/os/encrypted-layout/paths.ts'
import { checkDisk, formatDisk, openByRecoveryKey, unlockWithServers, waitingFacts } from '../unlock.ts'

const MAPPED = `/dev/mapper/${MAPPED_NAME}`
const LOOK_MS = 200

const CHECK_HELP = `
Exit codes: 0 it is protected and all of its keepers open it, 1 otherwise. With --json {"isProtected", "recoveryKey",
"keepers": [{"name", "fault"}]}.`

const OPEN_HELP = `
A machine that waits asks for the key by itself, on its screen and by SSH. This is for the recovery system, and for a disk in
another computer, which needs cryptsetup and jose. It reads the key from its input. The data is then in ${MAPPED}.

Exit codes: 0 done, 1 it failed. With --json {"ok": true}.

Examples:
  muster disk open --test
  muster disk open /dev/sdb6`

interface OpenOptions extends JsonOption {
  readonly test?: true
}

export function addDisk(program: Command, context: Context): void {
  const disk = program
    .command('disk')
    .summary('check or open an encrypted disk')
    .description('Checks or opens this machine’s encrypted disk. See docs/encryption.md.')
    .usage('<verb> [options]')
    .commandsGroup('Verbs:')
    .helpCommand(false)
  withJson(disk.command('check'))
    .summary('try who opens this machine’s disk')
    .description('Tries each keeper of this machine’s disk, as a boot would.')
    .addHelpText('after', CHECK_HELP)
    .action((options: JsonOption) => check(options, context))
  withJson(disk.command('open'))
    .argument('[device]', 'the partition "persistent" (default: this machine’s)')
    .summary('open a disk with the recovery key')
    .description('Opens an encrypted disk with the recovery key.')
    .option('--test', 'only try the key')
    .addHelpText('after', OPEN_HELP)
    .action((device: string | undefined, options: OpenOptions) => open(device, options, context))
  disk
    .command('wait', { hidden: true })
    .summary('wait until a keeper has opened the disk')
    .description('Encrypts a new disk, and waits until the disk is open. muster-disk.service runs it.')
    .option('--seconds <number>', 'give up after this time, also with exit code 0')
    .action(({ seconds }: { readonly seconds?: string }) =>
      wait(Number(seconds ?? Number.POSITIVE_INFINITY), context),
    )
}

function ownDisk(): DiskPlaces {
  if (isEncrypted('/')) return diskPlaces('/')
  throw existsSync(diskPlaces('/').run)
    ? new EncryptionError('only root can use the disk’s keys', 'run the command with `sudo`')
    : new EncryptionError(
        'this machine’s disk is not encrypted',
        'install it from an image with `disk_encryption: true`',
      )
}

async function check({ json }: JsonOption, { io, print, printJson, end }: Context): Promise<void> {
  const found = await checkDisk(ownDisk(), io.leaving())
  const { isProtected, recoveryKey, keepers } = found
  if (!isProtected || keepers.length === 0 || keepers.some(({ fault }) => fault !== null)) end(EXIT.failed)
  if (json) return printJson(found)
  print(
    `${isProtected ? 'protected' : 'not yet protected: it opens by itself'}; its recovery key is ${recoveryKey}`,
  )
  for (const { name, fault } of keepers)
    print(plain(fault === null ? `${name} opens it` : `${name}: ${fault}`))
}

async function open(named: string | undefined, { test, json }: OpenOptions, context: Context): Promise<void> {
  const { io } = context
  const device = named ?? ownDisk().device
  const typed = await (io.stdin.isTTY
    ? ask('Recovery key:', io)
    : readLine(io.stdin, (line) => line.trim() !== ''))
  await openByRecoveryKey(device, typed, test ? null : MAPPED_NAME)
  if (json) context.printJson({ ok: true })
  else context.print(test ? 'this key opens the disk' : 'the disk is open')
}

async function wait(seconds: number, { print }: Context): Promise<void> {
  const places = ownDisk()
  if (existsSync(places.isNew) && existsSync(places.shut)) await formatDisk(places)
  const { keepers, recoveryKey, addresses } = await waitingFacts(places)
  const ended = new AbortController()
  const tell = async (): Promise<void> => {
    const endMs = performance.now() + seconds * 1_000
    // The recovery key opens it from another process.
    for (
      let shown = '';
      !existsSync(MAPPED) && performance.now() < endMs && !ended.signal.aborted;
      await sleep(LOOK_MS)
    ) {
      const text = [
        `The disk of ${hostname()} is shut. ${keepers.length === 0 ? 'It has no keeper' : `It waits for ${keepers.join(' or ')}`}.`,
        `Its addresses: ${addresses().join(' ') || 'none, is the cable in?'}`,
        `To open it yourself, type the recovery key ${recoveryKey} here or in \`ssh root@ADDRESS\`, and press Enter. It is not shown.`,
      ]
        .flatMap((line) => wrapped('', plain(line), SCREEN_COLUMNS))
        .join('\n')
      if (text !== shown) print(`\n${text}`)
      shown = text
    }
  }
  const end = (): void => ended.abort()
  await Promise.all([tell().finally(end), unlockWithServers(places, MAPPED_NAME, ended.signal)]).finally(end)
}
