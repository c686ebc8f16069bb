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
import { KAIROS_CLOUD_CONFIG, LAST_CLOUD_CONFIG } from '../../host/os/kairos/cloud-config.ts'
import {
  type CloudConfig,
  distributionIn,
  otherProvider,
  otherProviderProblem,
} from '../../host/os/kairos/other-provider.ts'
import { clusterConfigText, type Fetched, hasToken, parseCloudConfig, withConfigUrl } from './config-url.ts'

export interface ProviderMachine {
  readonly root: string
  readonly muster: string
  readonly version: string
  /**
   * How long to keep trying to download the cloud-config from `config_url`, if no network token is available locally.
   */
  readonly patienceMs?: number
  run(program: string, args: readonly string[]): Promise<number>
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
const failed = (error: string): PluginResponse => ({ ...EMPTY_RESPONSE, state: 'error', error })

/** The Kairos boot modes in which muster does not run. In recovery mode it runs, but only reports its status. */
const DISABLED_MODES = ['live_mode', 'uki_install_mode', 'autoreset_mode']

const UNIT = 'muster.service'
/**
 * The directories to search for muster.service, in systemd's order of precedence. A unit in /etc may be left over from
 * an earlier OS image, because /etc survives upgrades.
 */
const UNITS = [
  'etc/systemd/system',
  'usr/local/lib/systemd/system',
  'usr/lib/systemd/system',
  'lib/systemd/system',
]
/**
 * Where muster.service is generated if the OS image has none. /run is cleared at reboot, so an outdated unit cannot
 * survive an OS upgrade.
 */
const RUN_UNIT = `run/systemd/system/${UNIT}`
const RUN_DROP_IN = `run/systemd/system/${UNIT}.d/program.conf`
/** The directories in which a service finds a program that has no absolute path. */
const SERVICE_PATH = ['usr/local/bin', 'usr/bin']
/** muster recognises its own OpenRC service script by this line, and never overwrites a script that lacks it. */
const OPENRC_MARKER = '\ndescription="one cluster from one network token"\n'
const SETTINGS = 'etc/conf.d/muster'

export async function answerEvent(
  name: string,
  text: string,
  machine: ProviderMachine,
): Promise<PluginResponse> {
  try {
    switch (name) {
      case 'agent.bootstrap':
        return await bootstrap(await dataOf(text), machine)
      case 'agent.install.challenge':
        return { ...EMPTY_RESPONSE, data: tokenIn(await dataOf(text)) ?? '' }
      case 'agent.install':
        return failed('muster does not pair by QR code: install with a cloud-config that has a token')
      case 'init.provider.install':
        return install(await dataOf(text), machine)
      case 'init.provider.info':
        return { ...EMPTY_RESPONSE, state: 'non-applicable' }
      default:
        return EMPTY_RESPONSE
    }
  } catch (error) {
    return failed(`muster: ${name}: ${errorText(error)}`)
  }
}

async function bootstrap(data: unknown, machine: ProviderMachine): Promise<PluginResponse> {
  const mode = DISABLED_MODES.find((each) => existsSync(join(machine.root, 'run/cos', each)))
  if (mode !== undefined) return { ...EMPTY_RESPONSE, log: `muster stays off: ${mode}` }
  const { config, fromUrl, error } = await resolveConfigUrl(blocksOf(data), machine)
  const response = await startIfConfigured(config, machine)
  if (error === undefined) return response
  const cause = `cannot get \`config_url\`${fromUrl === null ? '' : ', so its cached copy is used'}: ${error}`
  const key = response.error === '' ? 'log' : 'error'
  return { ...response, [key]: `${response[key]}; ${cause}` }
}

async function startIfConfigured(blocks: CloudConfig, machine: ProviderMachine): Promise<PluginResponse> {
  const other = otherProvider(machine.root, blocks)
  if (!hasToken(blocks)) {
    const alone = distributionIn(blocks)
    if (alone !== null && other === null) return failed(withoutToken(alone))
    return { ...EMPTY_RESPONSE, log: 'muster stays off: no `muster:` or `p2p:` with a token' }
  }
  if (other !== null) {
    const { message, hint } = otherProviderProblem(other)
    return failed(`${message}: ${hint}`)
  }
  const isOpenRc =
    !existsSync(join(machine.root, 'run/systemd/system')) && existsSync(join(machine.root, 'run/openrc'))
  return isOpenRc ? await startOpenRc(machine) : await startSystemd(machine)
}

/** Resolves `config_url`, and saves the result for the daemon, because Kairos does not keep what it downloads. */
async function resolveConfigUrl(received: CloudConfig, machine: ProviderMachine): Promise<Fetched> {
  if (!('config_url' in received)) return { config: received, fromUrl: null }
  const { root, patienceMs } = machine
  const last = await textIn(join(root, LAST_CLOUD_CONFIG))
  const before = last === null ? null : parseCloudConfig(last)
  const fetched = await withConfigUrl(received, before, root, patienceMs)
  const { fromUrl } = fetched
  const text = clusterConfigText(fromUrl ?? {})
  await installFile(machine, KAIROS_CLOUD_CONFIG, text, 0o600)
  if (fromUrl !== null && text !== last) await installFile(machine, LAST_CLOUD_CONFIG, text, 0o600)
  return fetched
}

async function startSystemd(machine: ProviderMachine): Promise<PluginResponse> {
  const { root, muster } = machine
  const unit = UNITS.map((directory) => join(root, directory, UNIT)).find((path) => existsSync(path))
  const program = unit === undefined ? null : programIn(await readFile(unit, 'utf8'))
  if (unit === undefined) {
    await installFile(machine, RUN_UNIT, unitText(muster), 0o644)
  }
  // Override ExecStart in muster.service if it points to a missing binary. This happens if the OS image installs muster
  // in /usr/local, because Kairos mounts its data partition over that directory.
  else if (program !== null && !isFound(root, program)) {
    await installFile(machine, RUN_DROP_IN, `[Service]\nExecStart=\nExecStart=${muster} up\n`, 0o644)
  }
  if (unit === undefined || existsSync(join(root, RUN_DROP_IN))) {
    await runOrThrow(machine, 'systemctl', ['daemon-reload'])
  }
  await runOrThrow(machine, 'systemctl', ['start', '--no-block', UNIT])
  return { ...EMPTY_RESPONSE, state: 'success', log: 'muster is started' }
}

async function startOpenRc(machine: ProviderMachine): Promise<PluginResponse> {
  const { root, muster } = machine
  const service = 'etc/init.d/muster'
  const found = await textIn(join(root, service))
  const shipped = await textIn(join(root, dirname(dirname(muster)), 'share/muster/muster.initd'))
  if (found === null && shipped === null) {
    throw new Error(
      `there is no /${service}: add the file to the image (copy share/muster/muster.initd from muster’s tarball)`,
    )
  }
  // Install this release's OpenRC script, unless the user wrote their own. /etc/init.d survives OS upgrades, so it may
  // still have the script of an older release.
  if (shipped !== null && shipped !== found && (found === null || found.includes(OPENRC_MARKER))) {
    await installFile(machine, service, shipped, 0o755)
  }
  const command = /^command="\$\{MUSTER_COMMAND:-([^}]+)\}"/m.exec(
    await readFile(join(root, service), 'utf8'),
  )?.[1]
  const program = command?.startsWith('/') === false ? 'muster' : command
  if (program !== undefined && !isFound(root, program) && !existsSync(join(root, SETTINGS))) {
    await installFile(machine, SETTINGS, `MUSTER_COMMAND=${muster}\n`, 0o644)
  }
  await runOrThrow(machine, 'rc-service', ['muster', 'start'])
  return { ...EMPTY_RESPONSE, state: 'success', log: 'muster is started' }
}

const programIn = (unit: string): string | null =>
  /^ExecStart=[-@:+!]*(?:\/usr\/bin\/env\s+)?(\S+)/m.exec(unit)?.[1] ?? null

const isFound = (root: string, program: string): boolean =>
  program.startsWith('/')
    ? existsSync(join(root, program))
    : SERVICE_PATH.some((directory) => existsSync(join(root, directory, program)))

/** Generates a systemd unit for images that do not include muster.service. */
const unitText = (muster: string): string =>
  `[Unit]
Description=muster: one cluster from one network token
After=local-fs.target network.target cos-setup-boot.service
${DISABLED_MODES.map((mode) => `ConditionPathExists=!/run/cos/${mode}`).join('\n')}
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=${muster} up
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

function install(data: unknown, { version }: ProviderMachine): PluginResponse {
  const asked = installSchema.safeParse(data).data?.provider ?? ''
  if (asked !== 'muster') return { ...EMPTY_RESPONSE, state: 'non-applicable' }
  return { ...EMPTY_RESPONSE, state: 'success', data: JSON.stringify({ provider: 'muster', version }) }
}

const withoutToken = (distribution: string): string =>
  `muster does not start Kubernetes without a token, although \`${distribution}:\` is enabled. For a single machine, write \`muster: {token: …}\` with a token from \`muster token new --expect 1 --network NAME\``

function tokenIn(data: unknown): string | null {
  const { muster, p2p } = blocksOf(data)
  const found = z.object({ token: z.string() }).safeParse(muster).data?.token
  return found ?? z.object({ network_token: z.string() }).safeParse(p2p).data?.network_token ?? null
}

const blocksOf = (data: unknown): CloudConfig =>
  parseCloudConfig(configSchema.safeParse(data).data?.config ?? '')

async function dataOf(text: string): Promise<unknown> {
  const event = eventSchema.parse(JSON.parse(text))
  const { data, file } = event
  const inner = (data ?? '') === '' && (file ?? '') !== '' ? await readFile(file ?? '', 'utf8') : (data ?? '')
  return inner === '' ? null : JSON.parse(inner)
}

const textIn = (path: string): Promise<string | null> => readFile(path, 'utf8').catch(() => null)

async function installFile(
  { root }: ProviderMachine,
  path: string,
  text: string,
  mode: number,
): Promise<void> {
  const at = join(root, path)
  await mkdir(dirname(at), { recursive: true })
  await writeFile(at, text, { mode })
}

async function runOrThrow({ run }: ProviderMachine, program: string, args: readonly string[]): Promise<void> {
  const code = await run(program, args)
  if (code !== 0) throw new Error(`${program} ${args.join(' ')} exited with code ${code}`)
}
