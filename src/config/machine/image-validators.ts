/** Validates a cloud-config with the image's own netplan and cloud-init, and maps their errors to source lines. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isPair, isSeq, LineCounter, parseDocument, visit } from 'yaml'
import * as z from 'zod'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { type ConfigIssue, NO_LOCATION } from '../config-error.ts'
import { readSystemAccounts, toCloudInitYaml } from './at-boot.ts'
import type { MachineReview } from './machine-config.ts'
import { interfaceNamesForMacs, listNetworkEntries, type Network } from './network.ts'
import { buildCloudInitConfig, buildNetplanConfig, type NetworkInterface } from './per-machine-config.ts'

const VALIDATOR_PATH = '/usr/lib/muster/judge'

export const hasValidator = (root: string): boolean => existsSync(join(root, VALIDATOR_PATH))

/** The `unshare` flags that isolate the validator from the host's network, mounts and processes. */
const UNSHARE_FLAGS = ['--mount', '--net', '--uts', '--pid', '--fork', '--kill-child']
/** Also provides two devices, because an unpacked container image has none. */
const OVERLAY_SCRIPT = `cd "$1"; mount -t tmpfs tmpfs tmp; mkdir -m 755 tmp/upper tmp/work tmp/root
mount -t overlay -o lowerdir=.,upperdir=tmp/upper,workdir=tmp/work overlay tmp/root
mount -t tmpfs tmpfs tmp/root/dev
for device in null urandom; do touch tmp/root/dev/$device; mount --bind /dev/$device tmp/root/dev/$device; done
mount -t proc proc tmp/root/proc; exec chroot tmp/root ${VALIDATOR_PATH}`

const validatorOutputSchema = z.object({
  netplan: z.array(z.string().nullable()),
  cloudInit: z.array(z.object({ path: z.array(z.union([z.string(), z.number()])), words: z.string() })),
  keys: z.array(z.string()),
})

const NETPLAN_HINT = 'netplan.readthedocs.io describes its keys'
const CLOUD_INIT_HINT = 'correct or remove it; docs.cloud-init.io describes its keys'
const ACCOUNT_CREATION_COMMAND = /\b((user|group)add|add(user|group))\b/

/**
 * Runs netplan and cloud-init in an in-memory overlay of the image to validate a cloud-config. Needs root.
 * @param root the image's root directory
 */
export async function validateWithImageTools(
  { document, config, rawValues, ignoredKeys }: MachineReview,
  root: string,
): Promise<Pick<MachineReview, 'errors' | 'warnings'>> {
  const { network = {} } = config
  const netplans = simulatedInterfaceSets(network)
    .flatMap((interfaces) => buildNetplanConfig(network, interfaces) ?? [])
    .map(toCloudInitYaml)

  const { stdout, stderr } = await runProgram(
    'unshare',
    [...UNSHARE_FLAGS, 'sh', '-ec', OVERLAY_SCRIPT, 'sh', root],
    {
      input: JSON.stringify({
        netplans,
        cloudInit: toCloudInitYaml(buildCloudInitConfig(config, ...readSystemAccounts(root, config))),
      }),
      env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', LC_ALL: 'C.UTF-8' },
      isEnvWhole: true,
    },
  )

  const { data: validatorOutput } = validatorOutputSchema.safeParse(jsonOrNull(stdout))
  if (validatorOutput === undefined) {
    const message = `netplan and cloud-init could not check the cloud-config: ${stderr.split('\n').at(-1)}`
    return {
      errors: [],
      warnings: [
        {
          ...NO_LOCATION,
          file: document.file,
          message,
          hint: 'the check needs root, and a kernel with overlayfs',
        },
      ],
    }
  }

  const buildIssue = (path: readonly PropertyKey[], message: string, hint: string): ConfigIssue => ({
    ...document.locationOf(path),
    message,
    hint,
  })

  const netplanErrors = validatorOutput.netplan.flatMap((output, index) => {
    if (output === null) return []
    const { path, words: errorText } = parseNetplanError(output, netplans[index] ?? '', network)
    return buildIssue(path, `netplan: ${errorText}`, NETPLAN_HINT)
  })

  // cloud-init does not get the `default` entry of `users`, so map its list indexes back to those in the file.
  const accountIndexes = [rawValues.users].flat().flatMap((user, index) => (user === 'default' ? [] : index))
  const cloudInitErrors = validatorOutput.cloudInit.map(({ path, words: errorText }) =>
    buildIssue(
      path.map((step, depth) =>
        depth === 1 && path[0] === 'users' ? (accountIndexes[Number(step)] ?? 0) : step,
      ),
      `cloud-init: ${errorText}`,
      CLOUD_INIT_HINT,
    ),
  )

  const unknownKeyErrors = ignoredKeys
    .filter((key) => !validatorOutput.keys.includes(key))
    .map((key) => buildIssue([key], 'neither muster nor cloud-init knows this key', CLOUD_INIT_HINT))

  // Validation does not run `bootcmd`. If `bootcmd` creates accounts, cloud-init may therefore wrongly report those
  // accounts as missing, so its errors are downgraded to warnings.
  const areAccountsKnown = !ACCOUNT_CREATION_COMMAND.test(String(config.bootcmd))
  const allErrors = [...unknownKeyErrors, ...netplanErrors, ...(areAccountsKnown ? cloudInitErrors : [])]
  const errors = [...new Map(allErrors.map((error) => [`${error.line} ${error.message}`, error])).values()]
  return { errors, warnings: areAccountsKnown ? [] : cloudInitErrors }
}

/**
 * Lists the sets of network interfaces to validate with netplan, one set per simulated machine. The first set is empty,
 * for a machine whose MAC addresses are not in the configuration. Every other set contains one configured MAC address,
 * plus the other interfaces of the same bond or bridge.
 */
function simulatedInterfaceSets(network: Network): NetworkInterface[][] {
  const entries = listNetworkEntries(network)
  const commonNames = interfaceNamesForMacs(entries, [])
  const interfaces = entries.flatMap(({ name, mac }) =>
    mac === null
      ? []
      : { name, address: mac, own: interfaceNamesForMacs(entries, [mac]).difference(commonNames) },
  )
  return [
    [],
    ...interfaces.map(({ own: exclusiveNames }) =>
      interfaces.filter((other) => !exclusiveNames.isDisjointFrom(other.own)),
    ),
  ]
}

/** Parses only the first line of a netplan error, because later lines quote the file and may show a Wi-Fi password. */
function parseNetplanError(
  output: string,
  text: string,
  network: Network,
): { path: PropertyKey[]; words: string } {
  const firstErrorLine =
    /^.*(Error in network definition|ERROR).*/m.exec(output)?.[0] ?? output.trim().split('\n').at(-1) ?? ''
  const errorText = firstErrorLine.replace(/^.*(Error in network definition|ERROR): ?/, '')

  const entry = listNetworkEntries(network).find(({ name, settings }) =>
    [name, ...Object.keys(settings['access-points'] ?? {})].some((prefix) =>
      errorText.startsWith(`${prefix}:`),
    ),
  )

  const [, line] = /\.yaml:(\d+):\d+:/.exec(firstErrorLine) ?? []
  if (line !== undefined) return { path: keyPathAtLine(text, Number(line)), words: errorText }
  return {
    path: entry === undefined ? ['network'] : ['network', entry.section, entry.name],
    words: errorText,
  }
}

function keyPathAtLine(text: string, line: number): PropertyKey[] {
  const lineCounter = new LineCounter()
  let path: PropertyKey[] = ['network']
  visit(parseDocument(text, { lineCounter }), {
    Scalar(_, scalar, ancestors) {
      if (lineCounter.linePos(scalar.range?.[0] ?? 0).line !== line) return
      path = ancestors.flatMap((node, depth): PropertyKey[] => {
        if (isSeq(node)) return [node.items.indexOf(ancestors[depth + 1] ?? scalar)]
        return isPair(node) ? [String(node.key)] : []
      })
    },
  })
  return path
}
