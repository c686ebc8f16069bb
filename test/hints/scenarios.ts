/**
 * Scenarios for problems on one machine, with real files, ports and programs. Each scenario detects its problem and
 * follows the hint. Commands in backticks are run verbatim.
 */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:net'
import { networkInterfaces } from 'node:os'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import { digest } from '../../src/core/base/ids.ts'
import type { ProblemRow, ReportedProblem } from '../../src/core/base/problem.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../src/core/plan/specs.ts'
import { problemFromError } from '../../src/host/distribution/datastore-problems.ts'
import { etcdVersion } from '../../src/host/distribution/etcd/process.ts'
import { k3sPaths } from '../../src/host/distribution/k3s/paths.ts'
import { missingMirrorsWarning } from '../../src/host/distribution/k3s/registry-mirrors.ts'
import { k3sSettingProblems } from '../../src/host/distribution/k3s/setting-problems.ts'
import { findBinary } from '../../src/host/distribution/kubernetes/binary/binary.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import { ChecksumCache } from '../../src/host/distribution/kubernetes/binary/fetch.ts'
import { runHooks } from '../../src/host/distribution/kubernetes/start/hooks.ts'
import { writeMarker } from '../../src/host/distribution/marker.ts'
import { runPreflightCheck } from '../../src/host/observe/preflight/checks.ts'
import { checkEnvironment, type PreflightConfig } from '../../src/host/observe/preflight/environment.ts'
import { checkListenAddresses } from '../../src/host/observe/preflight/listen-addresses.ts'

/** A directory that represents the machine's root file system. */
export interface HintMachine {
  readonly root: string
  /** Runs a command. `systemctl` changes the machine's files, but starts and stops nothing. */
  run(command: string): Promise<void>
  /** Registers a cleanup function. */
  defer(undo: () => void): void
}

interface HintScenario {
  /** Returns the current problems. */
  problems(): Promise<readonly ReportedProblem[]>
  follow(hint: string): unknown
}

export type HintScenarios = {
  readonly [Row in ProblemRow]?: (machine: HintMachine) => HintScenario | Promise<HintScenario>
}

const commandsIn = (hint: string): string[] =>
  [...hint.matchAll(/`([^`]+)`/g)].map(([, command = '']) => command)

export async function machineAt(root: string, deferred: (() => void)[]): Promise<HintMachine> {
  const bin = put(
    root,
    'bin/systemctl',
    `#!/bin/sh\nexec /usr/bin/systemctl --root=${root} $(echo "$@" | sed s/--now//)\n`,
  )
  return {
    root,
    run: async (command) => {
      await execa('sh', ['-c', command], { env: { PATH: `${dirname(bin)}:${process.env.PATH}` } })
    },
    defer: (undo) => void deferred.push(undo),
  }
}

function put(root: string, path: string, text: string, mode = 0o755): string {
  const file = join(root, path)
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
  chmodSync(file, mode)
  return file
}

const refusal = async (attempt: () => Promise<unknown>): Promise<ReportedProblem[]> => {
  try {
    await attempt()
    return []
  } catch (error) {
    return [problemFromError(error, '/')]
  }
}

const SETTINGS: ClusterSettings = {
  ...CLUSTER,
  maxNodes: 10,
  vpnMode: 'none',
  distribution: 'k3s',
  k3s: defaultKubernetesSettings(),
}

const PREFLIGHT_CONFIG: PreflightConfig = {
  cluster: SETTINGS,
  etcd: [],
  k3s: { dataDirectory: null },
  stateDirectory: '/',
  interfaceName: 'muster0',
  meshPort: 51_871,
  mayServe: true,
}

const VERSION = 'v1.33.10+k3s1'
const script = (version: string): string => `#!/bin/sh\necho 'k3s version ${version} (0123)'\n`

/** Installs this text in place of the k3s binary that the cluster requires. */
const wrongProgram =
  (text: string | null, checksum: string | null = null) =>
  ({ root }: HintMachine): HintScenario => {
    const path = join(root, 'usr/local/bin/k3s')
    if (text !== null) put(root, 'usr/local/bin/k3s', text)
    const options = { directory: join(root, 'state'), runDirectory: join(root, 'run'), binDirectory: null }
    const paths = k3sPaths({ ...options, root, dataDirectory: join(root, 'data') })
    const arch = hostArchitecture() ?? 'amd64'
    const artefacts = checksum === null ? [] : [{ arch, url: null, sha256: checksum }]
    const sources = {
      paths,
      configuredBinary: path,
      store: null,
      checksums: new ChecksumCache(),
      searchPath: '/usr/bin:/bin',
    }
    const getting = { signal: new AbortController().signal, onProblem: () => undefined }
    const settings = { ...defaultKubernetesSettings(), version: VERSION, artefacts }
    return {
      problems: () => refusal(() => findBinary(settings, sources, getting)),
      follow: () => put(root, 'usr/local/bin/k3s', script(VERSION)),
    }
  }

const FOREIGN_ELF_HEADER = `\x7fELF\x02\x01${'\0'.repeat(12)}\x16\0${'\0'.repeat(40)}`

async function listeningOn(
  address: string,
  { defer }: HintMachine,
): Promise<{ server: Server; port: number }> {
  const server = createServer().listen(0, address)
  defer(() => server.close())
  await once(server, 'listening')
  const bound = server.address()
  return { server, port: typeof bound === 'object' ? (bound?.port ?? 0) : 0 }
}

/** Simulates a k3s from the official installer, with a cluster in SQLite. */
function installedK3s({ root, run }: HintMachine): HintScenario {
  const unit = '[Service]\nExecStart=/usr/local/bin/k3s server\n[Install]\nWantedBy=multi-user.target\n'
  const path = put(root, 'etc/systemd/system/k3s.service', unit, 0o644)
  const wants = join(dirname(path), 'multi-user.target.wants')
  mkdirSync(wants)
  symlinkSync(path, join(wants, 'k3s.service'))
  put(root, 'var/lib/rancher/k3s/server/db/state.db', 'SQLite format 3')
  const preflightConfig = { ...PREFLIGHT_CONFIG, root }
  return {
    problems: async () =>
      (await runPreflightCheck('ports', preflightConfig)).filter(
        ({ code }) => code === 'datastore.foreign-data',
      ),
    follow: async (hint) => {
      await run(commandsIn(hint)[0] ?? '')
      if (!existsSync(join(root, 'var/lib/rancher/k3s/server.old/db/state.db'))) throw new Error('it is gone')
    },
  }
}

const environmentCheck =
  ({ root }: HintMachine, name: string, now = Date.now) =>
  async (): Promise<readonly ReportedProblem[]> =>
    (await checkEnvironment({ cluster: SETTINGS, peers: [] }, { root, now })).find(
      (found) => found.name === name,
    )?.problems ?? []

/** Creates a user's drop-in file for k3s. */
const dropIn =
  (text: string) =>
  ({ root }: HintMachine): HintScenario => {
    const file = put(root, 'etc/rancher/k3s/config.yaml.d/own.yaml', text, 0o600)
    return {
      problems: async () =>
        k3sSettingProblems({
          cluster: {
            ...SETTINGS,
            distribution: 'k3s',
            vpnMode: 'wireguard',
            k3s: defaultKubernetesSettings(),
          },
          mayServe: true,
          interfaceName: 'muster0',
          stateDirectory: root,
          root,
        }),
      follow: (hint) => {
        if (!/remove .* from|correct or remove the file/.test(hint)) throw new Error(hint)
        rmSync(file)
      },
    }
  }

export const MACHINE_SCENARIOS: HintScenarios = {
  'KIND.no-binary': wrongProgram(null),
  'KIND.wrong-version': wrongProgram(script('v1.32.1+k3s1')),
  'KIND.no-program': wrongProgram('<html>403 Forbidden, and no program at all</html>'),
  'KIND.wrong-architecture': wrongProgram(FOREIGN_ELF_HEADER),
  'KIND.unusable-binary': wrongProgram('#!/bin/sh\necho broken >&2\nexit 1\n'),
  'KIND.wrong-checksum': wrongProgram(
    script('v1.32.1+k3s1'),
    createHash('sha256').update(script(VERSION)).digest('hex'),
  ),
  'KIND.reserved-argument': dropIn('cluster-init: true\n'),
  'k3s.setting-conflict': dropIn('flannel-iface: eth0\n'),
  'KIND.unreadable-config': dropIn('token: [\n'),
  'k3s.no-mirrors': ({ root }) => {
    const file = put(root, 'etc/rancher/k3s/registries.yaml', 'configs: {}\n', 0o600)
    const problems = async () => [await missingMirrorsWarning(file)].filter((found) => found !== null)
    return { problems, follow: (hint) => writeFileSync(file, `${commandsIn(hint)[0]}\n`) }
  },
  'KIND.no-cgroups': (machine) => {
    put(machine.root, 'sys/fs/cgroup/cgroup.controllers', 'cpu pids\n')
    const problems = environmentCheck(machine, 'kernel')
    return {
      problems,
      follow: () => put(machine.root, 'sys/fs/cgroup/cgroup.controllers', 'cpuset cpu memory pids\n'),
    }
  },
  'KIND.hook-failed': ({ root }) => {
    const self = { name: 'rack-1', address: '10.86.0.1' }
    const order = { kind: 'k3s', role: 'server', genesis: digest('a1'.repeat(32)), epoch: 1, self }
    const hooks = { before: ['no-such-command'], after: [] }
    return {
      problems: () => refusal(() => runHooks('before', hooks, order as KubernetesSpec, join(root, 'state'))),
      follow: () => (hooks.before = ['true']),
    }
  },
  'KIND.range-overlap': () => {
    const own = Object.values(networkInterfaces())
      .flat()
      .find((info) => info?.family === 'IPv4' && !info.internal)
    const settings = defaultKubernetesSettings()
    let args = [`--cluster-cidr=${own?.address}/30`]
    const problems = async () => {
      const k3s = { ...settings, server: { ...settings.server, args } }
      return runPreflightCheck('ranges', { ...PREFLIGHT_CONFIG, cluster: { ...SETTINGS, k3s } })
    }
    return { problems, follow: (hint) => (args = [/--cluster-cidr=[\d./]+/.exec(hint)?.[0] ?? '']) }
  },
  'datastore.directory-unusable': ({ root }) => {
    const file = put(root, 'state', 'a file')
    const marker = { genesis: digest('a1'.repeat(32)), epoch: 1 }
    return {
      problems: () => refusal(() => writeMarker(join(file, 'marker.json'), marker)),
      follow: () => rmSync(file),
    }
  },
  'datastore.foreign-data': installedK3s,
  'datastore.no-etcd': ({ root, run }) => {
    const path = put(root, 'usr/bin/etcd', '#!/bin/sh\necho "etcd Version: 3.5.16"\n', 0o644)
    return {
      problems: () => refusal(() => etcdVersion(path)),
      follow: (hint) => run(commandsIn(hint)[0] ?? ''),
    }
  },
  'datastore.etcd-version': ({ root }) => {
    const path = put(root, 'usr/bin/etcd', '#!/bin/sh\necho "etcd Version: 3.3.25"\n')
    const problems = () => refusal(() => etcdVersion(path))
    return { problems, follow: () => put(root, 'usr/bin/etcd', '#!/bin/sh\necho "etcd Version: 3.5.16"\n') }
  },
  'clock.past': (machine) => {
    let now = Date.UTC(1970, 0, 1)
    return { problems: environmentCheck(machine, 'clock', () => now), follow: () => (now = Date.now()) }
  },
  'clock.unset': (machine) => {
    mkdirSync(join(machine.root, 'run/systemd/timesync'), { recursive: true })
    return {
      problems: environmentCheck(machine, 'clock'),
      follow: () => put(machine.root, 'run/systemd/timesync/synchronized', ''),
    }
  },
  'listen.port-taken': async (machine) => {
    const { server, port } = await listeningOn('127.0.0.1', machine)
    return {
      problems: async () => (await checkListenAddresses([`127.0.0.1:${port}`])).problems,
      follow: async (hint) => {
        const { stdout } = await execa('sh', ['-c', commandsIn(hint)[0] ?? ''])
        if (!stdout.includes(`pid=${process.pid},`))
          throw new Error(`it does not name the program: ${stdout}`)
        server.close()
        await once(server, 'close')
      },
    }
  },
  'listen.failed': () => {
    let place = '203.0.113.9:7946'
    return {
      problems: async () => (await checkListenAddresses([place])).problems,
      follow: () => (place = '127.0.0.93:7946'),
    }
  },
}
