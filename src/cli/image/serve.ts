import { resolve } from 'node:path'
import type { Command } from 'commander'
import { ConfigError, readConfig } from '../../config.ts'
import type { Machine } from '../../tools/pxe/machines.ts'
import { serveImage } from '../../tools/pxe/serve.ts'
import type { Context } from '../framework/context.ts'
import { personOf } from '../sites/person.ts'
import { jsonText, plain, plainly } from '../terminal/plain.ts'
import { QuestionLine } from '../terminal/question-line.ts'
import { type ClusterAccess, FirstContext } from './first-context.ts'
import { addWipeTarget, WIPE_HELP } from './wipe-option.ts'

interface Options {
  readonly interface?: string
  readonly dhcp?: true
  readonly unsigned?: true
  readonly json?: true
  readonly wipe: readonly string[]
}

const HELP = `
Switch the machines on, and let them boot from the network. Each copies the system onto its disk, and boots that. Press
Ctrl-C to stop serving. Machines that already have muster's system boot it, and are not installed again.

Only machines with blank disks are installed without asking. For each other one this terminal shows what is on its disk, and
asks whether to delete that. After a no, or five minutes without an answer, the machine boots what it has. With --json or
without a terminal nobody is asked: name such machines with --wipe, which also installs those anew that have muster's system.

Once the machines that it installed are a cluster, \`muster --cluster NAME status\` works for you.

A firewall here, or another PXE server, keeps machines from loading anything, which is reported. Then use --dhcp, a stick
(\`muster image stick\`), or set next-server and the file name in your DHCP server: this computer, and bios.0 or uefi.efi.

While it runs, everybody on that network can read the image, with the token and any Secrets in its manifests.
A firewall on this computer must
allow 67, 69 and 4011/udp, and 7949/tcp. It needs root, and Debian's packages dnsmasq-base and busybox-static.

Exit codes: 0 you ended it, 1 it failed, 2 wrong usage. With --json a document on a line for each change of a
machine: {"card", "address", "state", "text", "percent"}.

Examples:
  sudo muster image serve shop-12.img
  sudo muster image serve shop-12.img --interface enp3s0 --dhcp      on a switch of its own
  sudo muster image serve shop-12.img --wipe 52:54:00:12:34:56       deletes its disk without asking`

export function addImageServe(image: Command, context: Context): void {
  image
    .command('serve')
    .argument('<image>', 'made by `muster image build` or `make`')
    .summary('install machines over the network')
    .description(
      'Serves a disk image to machines that boot from the network, and shows each until it is in the cluster.',
    )
    .option('--interface <name>', 'the network interface to the machines (default: the only wired one)')
    .option('--dhcp', 'also act as DHCP server, on a switch without one')
    .option('--unsigned', 'offer a GRUB that needs Secure Boot off, for networks where the signed one hangs')
    .option('--wipe <machine>', WIPE_HELP, addWipeTarget, [])
    .option('--json', 'print one JSON document for each change')
    .addHelpText('after', HELP)
    .action((path: string, options: Options) => serve(path, options, context))
}

async function serve(path: string, options: Options, context: Context): Promise<void> {
  const { io } = context
  const questions = options.json ? null : QuestionLine.of(io)
  const above = (write: (text: string) => void) => (text: string) =>
    questions === null ? write(text) : questions.above(() => write(text))
  const [print, remark] = [above(context.print), above(context.remark)]
  const signal = io.leaving()
  const person = await personOf(io)
  let access: FirstContext | null = null
  const advise = async (): Promise<void> => {
    for (const line of (await access?.advice()) ?? []) remark(line)
  }
  const begun = new Set<string>()
  const show = options.json
    ? ({ card, address, state, text, percent }: Machine) =>
        print(jsonText(plainly({ card, address, state, text, percent }), 0))
    : teller(print)
  await serveImage(resolve(path), {
    card: options.interface ?? null,
    isDhcp: options.dhcp === true,
    isUnsigned: options.unsigned === true,
    wipe: options.wipe,
    signal,
    readCluster: (cloudConfig) => {
      const cluster = clusterIn(cloudConfig, remark)
      access = cluster && new FirstContext(person, cluster)
      return cluster
    },
    onStep: remark,
    onReady: ({ name, address }) =>
      remark(`serving on ${name} (${address}): switch the machines on, and let them boot from the network`),
    onMachine: (machine) => {
      if (machine.state === 'writing') begun.add(machine.card)
      else begun.delete(machine.card)
      show(machine)
    },
    ask:
      questions &&
      (({ card, address, text }, withdrawn, answer) =>
        questions.ask(lineOf(card, address, text), withdrawn, answer)),
    onMember: (member) => access?.hear(member),
    onWhole: () => void advise().then(() => remark('Press Ctrl-C unless more machines are to come.')),
  })
    .catch((error: unknown) => {
      if (!signal.aborted) throw error
    })
    .finally(() => questions?.close())
  remark('ended')
  if (begun.size > 0)
    remark(`not installed yet: ${[...begun].join(', ')}. Run the command again, and they start over`)
  await advise()
}

/** Reads it as the machines will. Theirs may be a later release, with keys that this one refuses. */
export function clusterIn(cloudConfig: string, remark: (text: string) => void): ClusterAccess | null {
  try {
    const { token, settings, remote } = readConfig({
      files: [cloudConfig],
      env: {},
      flags: {},
      isForOthers: true,
      inImage: new Map(),
    })
    const { operators, readers = [] } = settings.cluster
    return {
      token,
      address: settings.cluster.address ?? null,
      keys: [...operators, ...readers],
      port: remote.port,
    }
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const why = error.faults.map(({ key, message }) => `${key ?? 'it'} ${message}`).join('; ')
    remark(
      `this muster cannot read the image’s configuration (${why}): it installs the machines, but cannot show them join, or keep --dhcp from giving out their shared address`,
    )
    return null
  }
}

/** Prints a line for each change, and for every 10 % of an installation. */
function teller(print: (text: string) => void): (machine: Machine) => void {
  const tenths = new Map<string, number>()
  return ({ card, address, text, percent }) => {
    const tenth = Math.floor((percent ?? 0) / 10)
    const isTold = percent !== null && tenths.get(card) === tenth
    tenths.set(card, tenth)
    if (isTold) return
    print(lineOf(card, address, percent === null ? text : `${percent} %`))
  }
}

const lineOf = (card: string, address: string | null, text: string): string =>
  `${plain(card)}  ${plain(address ?? '').padEnd(15)}  ${plain(text)}`
