/** Implements `muster image serve`, which installs machines over PXE. */

import { resolve } from 'node:path'
import type { Command } from 'commander'
import { ConfigError, readConfig } from '../../config.ts'
import type { Machine } from '../../tools/pxe/machines.ts'
import type { Requester } from '../../tools/pxe/questions.ts'
import { serveImage } from '../../tools/pxe/serve.ts'
import type { Context } from '../framework/context.ts'
import { EXIT } from '../framework/errors.ts'
import { findInvokingUser } from '../sites/invoking-user.ts'
import { QuestionLine } from '../terminal/question-line.ts'
import { jsonText, sanitizeDeep, sanitizeText } from '../terminal/sanitize.ts'
import { buildRemoteAccess, type ClusterAccess, FirstContext } from './first-context.ts'
import { addAllowTarget, addWipeTarget, WIPE_HELP } from './wipe-option.ts'

interface ServeOptions {
  readonly interface?: string
  readonly dhcp?: true
  readonly unsigned?: true
  readonly json?: true
  readonly wipe: readonly string[]
  readonly allow: readonly string[]
  readonly allowAnyBlank?: true
}

const HELP = `
Power on the machines and boot them from the network (PXE). Each machine installs the image on its disk and boots it.
Machines that already have muster's image boot from their disk instead. Once the installed machines have formed a
cluster, you can run \`muster --cluster NAME status\`. Press Ctrl-C to stop serving. If the image sets
\`remote.rendezvous\`, you can stop as soon as the machines are installed, and let the cluster form at its site.

The image contains the token and any Secrets in its manifests, so only machines that you confirm receive it. One question
lists all waiting machines with blank disks: answer it when all your machines are in the list. For any other disk, the
command shows its contents and asks whether to erase it. If you decline or do not answer within five minutes, that
machine boots its existing system.

With --json or without a terminal there is no prompt. List the machines with --allow, or with --wipe if their disks have
data. --wipe also reinstalls a machine that already has muster's image.

The command requires root and the Debian packages dnsmasq-base and busybox-static. The local firewall must allow UDP
ports 67, 69 and 4011, and 7949/tcp. The command reports when a firewall or another PXE server prevents machines from
booting. In that case, use --dhcp, use a USB stick (\`muster image stick\`), or configure your DHCP server with this
computer as next-server and bios.0 or uefi.efi as the boot file.

Exit codes: 0 stopped by you, 1 failed or stopped during an installation, 2 usage error.
JSON output has one line for each state change of a machine:
{"card", "address", "state", "text", "percent"}. "card" is the MAC address.

Examples:
  sudo muster image serve shop-12.img
  sudo muster image serve shop-12.img --interface enp3s0 --dhcp      on an isolated switch
  sudo muster image serve shop-12.img --allow 52:54:00:12:34:56      installs a blank disk without asking
  sudo muster image serve shop-12.img --wipe 52:54:00:12:34:56       deletes its disk without asking`

export function addImageServe(image: Command, context: Context): void {
  image
    .command('serve')
    .argument('<image>', 'a disk image from `muster image build` or `muster image make`')
    .summary('install machines over the network')
    .description(
      'Serves a disk image to machines that boot from the network, and shows their progress until they have joined the cluster.',
    )
    .option('--interface <name>', 'the network interface to serve on (default: the only wired interface)')
    .option('--dhcp', 'also act as the DHCP server, for a network that has none')
    .option('--unsigned', 'serve an unsigned GRUB if the signed GRUB hangs; requires Secure Boot to be off')
    .option(
      '--allow <machine>',
      'install this machine without confirmation if its disks are blank, identified by MAC address or disk serial number; can be repeated',
      addAllowTarget,
      [],
    )
    .option(
      '--allow-any-blank',
      'install every machine with blank disks without confirmation; anyone on the network can then read the token',
    )
    .option('--wipe <machine>', WIPE_HELP, addWipeTarget, [])
    .option('--json', 'print one JSON document for each change')
    .addHelpText('after', HELP)
    .action((path: string, options: ServeOptions) => serve(path, options, context))
}

async function serve(path: string, options: ServeOptions, context: Context): Promise<void> {
  const { io } = context
  const questionLine = options.json ? null : QuestionLine.of(io)

  const abovePrompt = (write: (text: string) => void) => (text: string) =>
    questionLine === null ? write(text) : questionLine.printAbove(() => write(text))

  const print = abovePrompt(context.print)
  const printNote = abovePrompt(context.printNote)
  const signal = io.stopSignal()
  const user = await findInvokingUser(io)
  let firstContext: FirstContext | null = null

  const printAdvice = async (): Promise<void> => {
    for (const line of (await firstContext?.connectionAdvice()) ?? []) printNote(line)
  }

  const installingNics = new Set<string>()
  const printMachine = options.json
    ? ({ card, address, state, text, percent }: Machine) =>
        print(jsonText(sanitizeDeep({ card, address, state, text, percent }), 0))
    : progressPrinter(print)

  await serveImage(resolve(path), {
    nic: options.interface ?? null,
    isDhcp: options.dhcp === true,
    isUnsigned: options.unsigned === true,
    wipe: options.wipe,
    allow: options.allow,
    allowsAnyBlank: options.allowAnyBlank === true,
    signal,
    readCluster: (cloudConfig) => {
      const cluster = readClusterAccess(cloudConfig, printNote)
      firstContext = cluster && new FirstContext(user, cluster)
      void firstContext?.start().then((note) => note !== null && printNote(note))
      return cluster
    },
    onStep: printNote,
    onReady: ({ name, address }) =>
      printNote(
        `serving on ${name} (${address}): switch the machines on, and let them boot from the network`,
      ),
    onMachine: (machine) => {
      if (machine.state === 'writing') installingNics.add(machine.card)
      else installingNics.delete(machine.card)
      printMachine(machine)
    },
    confirmInstall:
      questionLine &&
      ((question, withdrawn, answer) =>
        questionLine.ask(
          formatMachineLine(macOf(question), question.address, question.text),
          withdrawn,
          answer,
        )),
    confirmMachines:
      questionLine &&
      ((machines, withdrawn, answer) => questionLine.ask(machinesQuestion(machines), withdrawn, answer)),
    onMember: (member) => firstContext?.onMemberSeen(member),
    onClusterComplete: () =>
      void printAdvice().then(() => printNote('Press Ctrl-C unless you have more machines to install.')),
  })
    .catch((error: unknown) => {
      if (!signal.aborted) throw error
    })
    .finally(() => questionLine?.close())

  printNote('ended')
  if (installingNics.size > 0) {
    printNote(
      `these machines are not installed yet: ${[...installingNics].join(', ')}. Run the command again to restart their installation`,
    )
    context.setExitCode(EXIT.failed)
  }
  await printAdvice()
}

/**
 * Reads the remote access settings from the image's cloud-config. Returns null if the cloud-config cannot be parsed.
 */
export function readClusterAccess(
  cloudConfig: string,
  printNote: (text: string) => void,
): ClusterAccess | null {
  try {
    return buildRemoteAccess(
      readConfig({ files: [cloudConfig], env: {}, flags: {}, isForOthers: true, inImage: new Map() }),
    )
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const reason = error.faults.map(({ key, message }) => `${key ?? 'cloud-config'}: ${message}`).join('; ')
    printNote(
      `this muster version cannot read the image’s configuration (${reason}). The machines are still installed, but this command cannot show them joining the cluster. With --dhcp, a machine may be assigned the cluster’s shared address by mistake`,
    )
    return null
  }
}

/** Prefers the observed MAC address, because any computer can claim the MAC address of one of the user's machines. */
const macOf = ({ observedMac, card }: Requester): string => observedMac ?? card

const machinesQuestion = (machines: readonly Requester[]): string =>
  `Waiting: ${machines.map(macOf).join(', ')}. Install ${machines.length === 1 ? 'this machine, and give it' : `these ${machines.length} machines, and give them`} the token?`

/** Prints a line for each change, and for every 10 % of an installation. */
function progressPrinter(print: (text: string) => void): (machine: Machine) => void {
  const lastTenthByNic = new Map<string, number>()
  return ({ card, address, text, percent }) => {
    const tenth = Math.floor((percent ?? 0) / 10)
    const isPrinted = percent !== null && lastTenthByNic.get(card) === tenth
    lastTenthByNic.set(card, tenth)
    if (isPrinted) return
    print(formatMachineLine(card, address, percent === null ? text : `${percent} %`))
  }
}

const formatMachineLine = (macAddress: string, address: string | null, text: string): string =>
  `${sanitizeText(macAddress)}  ${sanitizeText(address ?? '').padEnd(15)}  ${sanitizeText(text)}`
