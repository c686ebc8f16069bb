/** Validates a cloud-config with the image's own netplan and cloud-init, and maps their errors to source lines. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isPair, isSeq, LineCounter, parseDocument, visit } from 'yaml'
import * as z from 'zod'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { type ConfigIssue, NOWHERE } from '../config-error.ts'
import { accountsIn, yamlFor } from './at-boot.ts'
import type { MachineReview } from './machine-config.ts'
import { entriesOf, type Network, namesOn } from './network.ts'
import { cloudInitOf, type NetworkInterface, netplanOf } from './one-machine.ts'

const VALIDATOR = '/usr/lib/muster/judge'

export const hasValidator = (root: string): boolean => existsSync(join(root, VALIDATOR))

/** The `unshare` flags that isolate the validator from the host's network, mounts and processes. */
const UNSHARE_FLAGS = ['--mount', '--net', '--uts', '--pid', '--fork', '--kill-child']
/** Also provides two devices, because an unpacked container image has none. */
const OVERLAY_SCRIPT = `cd "$1"; mount -t tmpfs tmpfs tmp; mkdir -m 755 tmp/upper tmp/work tmp/root
mount -t overlay -o lowerdir=.,upperdir=tmp/upper,workdir=tmp/work overlay tmp/root
mount -t tmpfs tmpfs tmp/root/dev
for device in null urandom; do touch tmp/root/dev/$device; mount --bind /dev/$device tmp/root/dev/$device; done
mount -t proc proc tmp/root/proc; exec chroot tmp/root ${VALIDATOR}`

const answerSchema = z.object({
  netplan: z.array(z.string().nullable()),
  cloudInit: z.array(z.object({ path: z.array(z.union([z.string(), z.number()])), words: z.string() })),
  keys: z.array(z.string()),
})

const NETPLAN = 'netplan.readthedocs.io describes its keys'
const CLOUD_INIT = 'correct or remove it; docs.cloud-init.io describes its keys'
const MAKES_ACCOUNTS = /\b((user|group)add|add(user|group))\b/

/**
 * Runs netplan and cloud-init in an in-memory overlay of the image to validate a cloud-config. Needs root.
 * @param root the image's root directory
 */
export async function judge(
  { document, config, written, unread }: MachineReview,
  root: string,
): Promise<Pick<MachineReview, 'faults' | 'warnings'>> {
  const { network = {} } = config
  const netplans = machinesIn(network)
    .flatMap((interfaces) => netplanOf(network, interfaces) ?? [])
    .map(yamlFor)
  const { stdout, stderr } = await runProgram(
    'unshare',
    [...UNSHARE_FLAGS, 'sh', '-ec', OVERLAY_SCRIPT, 'sh', root],
    {
      input: JSON.stringify({
        netplans,
        cloudInit: yamlFor(cloudInitOf(config, ...accountsIn(root, config))),
      }),
      env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', LC_ALL: 'C.UTF-8' },
      isEnvWhole: true,
    },
  )
  const { data: answer } = answerSchema.safeParse(jsonOrNull(stdout))
  if (answer === undefined) {
    const message = `netplan and cloud-init could not check the cloud-config: ${stderr.split('\n').at(-1)}`
    return {
      faults: [],
      warnings: [
        {
          ...NOWHERE,
          file: document.file,
          message,
          hint: 'the check needs root, and a kernel with overlayfs',
        },
      ],
    }
  }

  const issueAt = (path: readonly PropertyKey[], message: string, hint: string): ConfigIssue => ({
    ...document.place(path),
    message,
    hint,
  })

  const netplanErrors = answer.netplan.flatMap((output, index) => {
    if (output === null) return []
    const { path, words } = readNetplan(output, netplans[index] ?? '', network)
    return issueAt(path, `netplan: ${words}`, NETPLAN)
  })
  const accounts = [written.users].flat().flatMap((user, index) => (user === 'default' ? [] : index))
  const cloudInitErrors = answer.cloudInit.map(({ path, words }) =>
    issueAt(
      path.map((step, at) => (at === 1 && path[0] === 'users' ? (accounts[Number(step)] ?? 0) : step)),
      `cloud-init: ${words}`,
      CLOUD_INIT,
    ),
  )
  const unknown = unread
    .filter((key) => !answer.keys.includes(key))
    .map((key) => issueAt([key], 'neither muster nor cloud-init knows this key', CLOUD_INIT))
  // Validation does not run `bootcmd`. If `bootcmd` creates accounts, cloud-init may therefore wrongly report those
  // accounts as missing, so its errors are downgraded to warnings.
  const isSure = !MAKES_ACCOUNTS.test(String(config.bootcmd))
  const all = [...unknown, ...netplanErrors, ...(isSure ? cloudInitErrors : [])]
  const errors = [...new Map(all.map((one) => [`${one.line} ${one.message}`, one])).values()]
  return { faults: errors, warnings: isSure ? [] : cloudInitErrors }
}

/**
 * Lists the sets of network interfaces to validate with netplan, one set per simulated machine. The first set is empty,
 * for a machine whose MAC addresses are not in the configuration. Every other set contains one configured MAC address,
 * plus the other interfaces of the same bond or bridge.
 */
function machinesIn(network: Network): NetworkInterface[][] {
  const entries = entriesOf(network)
  const everywhere = namesOn(entries, [])
  const interfaces = entries.flatMap(({ name, mac }) =>
    mac === null ? [] : { name, address: mac, own: namesOn(entries, [mac]).difference(everywhere) },
  )
  return [[], ...interfaces.map(({ own }) => interfaces.filter((other) => !own.isDisjointFrom(other.own)))]
}

/** Parses only the first line of a netplan error, because later lines quote the file and may show a Wi-Fi password. */
function readNetplan(output: string, text: string, network: Network): { path: PropertyKey[]; words: string } {
  const first =
    /^.*(Error in network definition|ERROR).*/m.exec(output)?.[0] ?? output.trim().split('\n').at(-1) ?? ''
  const words = first.replace(/^.*(Error in network definition|ERROR): ?/, '')
  const entry = entriesOf(network).find(({ name, settings }) =>
    [name, ...Object.keys(settings['access-points'] ?? {})].some((each) => words.startsWith(`${each}:`)),
  )
  const [, line] = /\.yaml:(\d+):\d+:/.exec(first) ?? []
  if (line !== undefined) return { path: pathAt(text, Number(line)), words }
  return { path: entry === undefined ? ['network'] : ['network', entry.section, entry.name], words }
}

function pathAt(text: string, line: number): PropertyKey[] {
  const lineCounter = new LineCounter()
  let path: PropertyKey[] = ['network']
  visit(parseDocument(text, { lineCounter }), {
    Scalar(_, scalar, above) {
      if (lineCounter.linePos(scalar.range?.[0] ?? 0).line !== line) return
      path = above.flatMap((node, at): PropertyKey[] => {
        if (isSeq(node)) return [node.items.indexOf(above[at + 1] ?? scalar)]
        return isPair(node) ? [String(node.key)] : []
      })
    },
  })
  return path
}
