/**
 * Implements `agent-provider-muster`, the kairos-agent plugin that forms clusters (see go-pluggable and the kairos-sdk
 * bus). The plugin runs once per event. It gets the event name in argv and {"name","data","file"} on stdin, and prints
 * {"state","data","error","log"}.
 *
 * Any `error` makes the agent fail, so errors are reserved for problems that the user must see. Every plugin receives
 * every event, and answers unsupported events with empty strings.
 *
 *     agent.bootstrap           starts muster's service if there is a token, and returns (EdgeVPN's provider
 *                               never does). Fails if Kubernetes is enabled without a token, or if
 *                               another provider would form a second cluster
 *     agent.install.challenge   returns the token from the configuration
 *     agent.install             fails, because only EdgeVPN supports pairing by QR code
 *     init.provider.install     nothing to do: the image has muster already
 *     init.provider.info        not answered: Kairos keeps only the last plugin's answer, so an answer could
 *                               hide the k3s version that another plugin reports
 */

import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { writeManagedFile } from '../../host/distribution/kubernetes/managed-files.ts'
import { KAIROS_CLOUD_CONFIG, LAST_CLOUD_CONFIG } from '../../host/os/kairos/cloud-config.ts'
import {
  type CloudConfig,
  detectDistribution,
  findOtherProvider,
  otherProviderProblem,
} from '../../host/os/kairos/other-provider.ts'
import {
  clusterConfigText,
  type FetchedCloudConfig,
  hasToken,
  parseCloudConfig,
  withConfigUrl,
} from './config-url.ts'

export interface ProviderMachine {
  readonly root: string
  readonly musterPath: string
  readonly version: string
  /**
   * How long to keep trying to download the cloud-config from `config_url`, if no network token is available locally.
   */
  readonly retryTimeoutMs?: number
  run(binary: string, args: readonly string[]): Promise<number>
}

export interface PluginResponse {
  readonly state: string
  readonly data: string
  readonly error: string
  readonly log: string
}

const eventSchema = z.object({
  name: z.string().optional(),
  data: z.string().nullish(),
  /** The path of a file that holds the event data, if the data is too large for a pipe. */
  file: z.string().nullish(),
})
const configSchema = z.object({ config: z.string().nullish() })
const installSchema = z.object({ provider: z.string().nullish() })

const EMPTY_RESPONSE: PluginResponse = { state: '', data: '', error: '', log: '' }
const errorResponse = (error: string): PluginResponse => ({ ...EMPTY_RESPONSE, state: 'error', error })

/** The Kairos boot modes in which muster does not run. In recovery mode it runs, but only reports its status. */
const DISABLED_MODES = ['live_mode', 'uki_install_mode', 'autoreset_mode']

const UNIT_NAME = 'muster.service'
/**
 * The directories to search for muster.service, in systemd's order of precedence. A unit in /etc may be left over from
 * an earlier OS image, because /etc survives upgrades.
 */
const UNIT_DIRECTORIES = [
  'etc/systemd/system',
  'usr/local/lib/systemd/system',
  'usr/lib/systemd/system',
  'lib/systemd/system',
]
/**
 * Where muster.service is generated if the OS image has none. /run is cleared at reboot, so an outdated unit cannot
 * survive an OS upgrade.
 */
const RUNTIME_UNIT_PATH = `run/systemd/system/${UNIT_NAME}`
const RUNTIME_DROP_IN_PATH = `run/systemd/system/${UNIT_NAME}.d/program.conf`
/** The directories in which a service finds a binary that has no absolute path. */
const SERVICE_PATH = ['usr/local/bin', 'usr/bin']
/** muster recognises its own OpenRC service script by this line, and never overwrites a script that lacks it. */
const OPENRC_MARKER = '\ndescription="one cluster from one network token"\n'
const OPENRC_SETTINGS_PATH = 'etc/conf.d/muster'

export async function answerEvent(
  name: string,
  text: string,
  machine: ProviderMachine,
): Promise<PluginResponse> {
  try {
    switch (name) {
      case 'agent.bootstrap':
        return await bootstrap(await readEventData(text), machine)
      case 'agent.install.challenge':
        return { ...EMPTY_RESPONSE, data: tokenInEvent(await readEventData(text)) ?? '' }
      case 'agent.install':
        return errorResponse('muster does not pair by QR code: install with a cloud-config that has a token')
      case 'init.provider.install':
        return answerInstall(await readEventData(text), machine)
      case 'init.provider.info':
        return { ...EMPTY_RESPONSE, state: 'non-applicable' }
      default:
        return EMPTY_RESPONSE
    }
  } catch (error) {
    return errorResponse(`muster: ${name}: ${errorText(error)}`)
  }
}

async function bootstrap(data: unknown, machine: ProviderMachine): Promise<PluginResponse> {
  const mode = DISABLED_MODES.find((candidate) => existsSync(join(machine.root, 'run/cos', candidate)))
  if (mode !== undefined) return { ...EMPTY_RESPONSE, log: `muster stays off: ${mode}` }

  const { config, fromUrl, error } = await resolveConfigUrl(cloudConfigInEvent(data), machine)
  const response = await startIfConfigured(config, machine)
  if (error === undefined) return response

  const cause = `cannot get \`config_url\`${fromUrl === null ? '' : ', so its cached copy is used'}: ${error}`
  const key = response.error === '' ? 'log' : 'error'
  return { ...response, [key]: `${response[key]}; ${cause}` }
}

async function startIfConfigured(blocks: CloudConfig, machine: ProviderMachine): Promise<PluginResponse> {
  const competingProvider = findOtherProvider(machine.root, blocks)
  if (!hasToken(blocks)) {
    const enabledDistribution = detectDistribution(blocks)
    if (enabledDistribution !== null && competingProvider === null) {
      return errorResponse(missingTokenMessage(enabledDistribution))
    }
    return { ...EMPTY_RESPONSE, log: 'muster stays off: no `muster:` or `p2p:` with a token' }
  }

  if (competingProvider !== null) {
    const { message, hint } = otherProviderProblem(competingProvider)
    return errorResponse(`${message}: ${hint}`)
  }

  const isOpenRc =
    !existsSync(join(machine.root, 'run/systemd/system')) && existsSync(join(machine.root, 'run/openrc'))
  return isOpenRc ? await startOpenRc(machine) : await startSystemd(machine)
}

/** Resolves `config_url`, and saves the result for the daemon, because Kairos does not keep what it downloads. */
async function resolveConfigUrl(
  received: CloudConfig,
  machine: ProviderMachine,
): Promise<FetchedCloudConfig> {
  if (!('config_url' in received)) return { config: received, fromUrl: null }

  const { root, retryTimeoutMs } = machine
  const cachedText = await readTextOrNull(join(root, LAST_CLOUD_CONFIG))
  const cachedConfig = cachedText === null ? null : parseCloudConfig(cachedText)
  const fetched = await withConfigUrl(received, cachedConfig, root, retryTimeoutMs)

  const { fromUrl } = fetched
  const text = clusterConfigText(fromUrl ?? {})
  await installFile(machine, KAIROS_CLOUD_CONFIG, text, 0o600)
  if (fromUrl !== null && text !== cachedText) await installFile(machine, LAST_CLOUD_CONFIG, text, 0o600)
  return fetched
}

async function startSystemd(machine: ProviderMachine): Promise<PluginResponse> {
  const { root, musterPath } = machine
  const unit = UNIT_DIRECTORIES.map((directory) => join(root, directory, UNIT_NAME)).find((path) =>
    existsSync(path),
  )
  const binary = unit === undefined ? null : execStartBinary(await readFile(unit, 'utf8'))

  if (unit === undefined) {
    await installFile(machine, RUNTIME_UNIT_PATH, unitText(musterPath), 0o644)
  }
  // Override ExecStart in muster.service if it points to a missing binary. This happens if the OS image installs muster
  // in /usr/local, because Kairos mounts its data partition over that directory.
  else if (binary !== null && !binaryExists(root, binary)) {
    await installFile(
      machine,
      RUNTIME_DROP_IN_PATH,
      `[Service]\nExecStart=\nExecStart=${musterPath} up\n`,
      0o644,
    )
  }

  if (unit === undefined || existsSync(join(root, RUNTIME_DROP_IN_PATH))) {
    await runOrThrow(machine, 'systemctl', ['daemon-reload'])
  }
  await runOrThrow(machine, 'systemctl', ['start', '--no-block', UNIT_NAME])
  return { ...EMPTY_RESPONSE, state: 'success', log: 'muster is started' }
}

async function startOpenRc(machine: ProviderMachine): Promise<PluginResponse> {
  const { root, musterPath } = machine
  const service = 'etc/init.d/muster'
  const installedScript = await readTextOrNull(join(root, service))
  const shippedScript = await readTextOrNull(
    join(root, dirname(dirname(musterPath)), 'share/muster/muster.initd'),
  )
  if (installedScript === null && shippedScript === null) {
    throw new Error(
      `there is no /${service}: add the file to the image (copy share/muster/muster.initd from muster’s tarball)`,
    )
  }

  // Install this release's OpenRC script, unless the user wrote their own. /etc/init.d survives OS upgrades, so it may
  // still have the script of an older release.
  if (
    shippedScript !== null &&
    shippedScript !== installedScript &&
    (installedScript === null || installedScript.includes(OPENRC_MARKER))
  ) {
    await mkdir(join(root, dirname(service)), { recursive: true })
    await writeManagedFile(join(root, service), shippedScript, { mode: 0o755 })
  }

  const command = /^command="\$\{MUSTER_COMMAND:-([^}]+)\}"/m.exec(
    await readFile(join(root, service), 'utf8'),
  )?.[1]
  // A default command that is not an absolute path stands for `muster` in the service's PATH.
  const binary = command?.startsWith('/') === false ? 'muster' : command
  if (binary !== undefined && !binaryExists(root, binary) && !existsSync(join(root, OPENRC_SETTINGS_PATH))) {
    await installFile(machine, OPENRC_SETTINGS_PATH, `MUSTER_COMMAND=${musterPath}\n`, 0o644)
  }

  await runOrThrow(machine, 'rc-service', ['muster', 'start'])
  return { ...EMPTY_RESPONSE, state: 'success', log: 'muster is started' }
}

const execStartBinary = (unit: string): string | null =>
  /^ExecStart=[-@:+!]*(?:\/usr\/bin\/env\s+)?(\S+)/m.exec(unit)?.[1] ?? null

const binaryExists = (root: string, binary: string): boolean =>
  binary.startsWith('/')
    ? existsSync(join(root, binary))
    : SERVICE_PATH.some((directory) => existsSync(join(root, directory, binary)))

/** Generates a systemd unit for images that do not include muster.service. */
const unitText = (musterPath: string): string =>
  `[Unit]
Description=muster: one cluster from one network token
After=local-fs.target network.target cos-setup-boot.service
${DISABLED_MODES.map((mode) => `ConditionPathExists=!/run/cos/${mode}`).join('\n')}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=${musterPath} up
EnvironmentFile=-/etc/default/muster
Restart=on-failure
RestartPreventExitStatus=2
RestartSec=2
KillMode=process
TimeoutStopSec=30
LimitNOFILE=65536
MemoryMin=384M
OOMScoreAdjust=-900
OOMPolicy=continue
`

function answerInstall(data: unknown, { version }: ProviderMachine): PluginResponse {
  const requestedProvider = installSchema.safeParse(data).data?.provider ?? ''
  if (requestedProvider !== 'muster') return { ...EMPTY_RESPONSE, state: 'non-applicable' }
  return { ...EMPTY_RESPONSE, state: 'success', data: JSON.stringify({ provider: 'muster', version }) }
}

const missingTokenMessage = (distribution: string): string =>
  `muster does not start Kubernetes without a token, although \`${distribution}:\` is enabled. For a single machine, write \`muster: {token: …}\` with a token from \`muster token new --expect 1 --network NAME\``

function tokenInEvent(data: unknown): string | null {
  const { muster, p2p } = cloudConfigInEvent(data)
  const musterToken = z.object({ token: z.string() }).safeParse(muster).data?.token
  return musterToken ?? z.object({ network_token: z.string() }).safeParse(p2p).data?.network_token ?? null
}

const cloudConfigInEvent = (data: unknown): CloudConfig =>
  parseCloudConfig(configSchema.safeParse(data).data?.config ?? '')

async function readEventData(text: string): Promise<unknown> {
  const event = eventSchema.parse(JSON.parse(text))
  const inlineData = event.data ?? ''
  const dataFile = event.file ?? ''

  const isDataInFile = inlineData === '' && dataFile !== ''
  const dataJson = isDataInFile ? await readFile(dataFile, 'utf8') : inlineData
  return dataJson === '' ? null : JSON.parse(dataJson)
}

const readTextOrNull = (path: string): Promise<string | null> => readFile(path, 'utf8').catch(() => null)

async function installFile(
  { root }: ProviderMachine,
  path: string,
  text: string,
  mode: number,
): Promise<void> {
  const fullPath = join(root, path)
  await mkdir(dirname(fullPath), { recursive: true })
  await writeFile(fullPath, text, { mode })
}

async function runOrThrow({ run }: ProviderMachine, binary: string, args: readonly string[]): Promise<void> {
  const exitCode = await run(binary, args)
  if (exitCode !== 0) throw new Error(`${binary} ${args.join(' ')} exited with code ${exitCode}`)
}
