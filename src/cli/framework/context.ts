/** Defines the context that every command receives, the options that commands share, and the hooks for features. */

import type { Command } from 'commander'
import type { LocalManifest } from '../../config/cluster/manifests.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { StatusClient } from '../../host/api/status-client.ts'
import { readMachineEnvironment } from '../../host/base/environment/machine-environment.ts'
import type { OperatorKey } from '../operator/operator-key.ts'
import type { RemoteCluster } from '../sites/remote-cluster.ts'
import type { Io } from '../terminal/io.ts'
import { jsonText, sanitizeText } from '../terminal/sanitize.ts'
import { detectTerminal, type Terminal } from '../terminal/terminal.ts'
import { writeSecret } from '../terminal/write-secret.ts'
import { withClusterOption } from './cluster-hints.ts'

export interface Context {
  readonly io: Io
  readonly features: readonly CliFeature[]
  /** The release version as it appears in package names, such as 0.2.0. */
  readonly version: string
  /** The version including the commit if known, such as 0.2.0+1a2b3c4d. */
  readonly build: string
  readonly terminal: Terminal
  /** Prints a message on stdout. Suggested commands get `--cluster`, as in notes and errors. */
  print(text: string): void
  /** Prints the user's own data, such as logs or settings, on stdout without changing it. */
  printData(text: string): void
  /** Prints the JSON document for `--json` on stdout. */
  printJson(document: unknown): void
  /**
   * Prints output that contains a secret on stdout: text as it is with a final newline, or the document for `--json`.
   * If stdout is a file, only its owner can read it afterwards.
   */
  printSecret(output: string | object): void
  /** Prints a sanitized note or warning on stderr. */
  printNote(text: string): void
  /** Sets the exit code that the process returns after the command has finished. */
  setExitCode(exitCode: number): void
  useRemoteCluster(remote: RemoteCluster | null): void
  /** Records that the command addresses a local daemon, so that prompts name that daemon's cluster. */
  useLocalDaemon(options: SocketOption): void
  /** Returns a client for the selected remote cluster, or otherwise for the local daemon. */
  connect(options: SocketOption): DaemonClient
  /** Like `connect`, but also works in the entry point of `muster status`. */
  connectForStatus(options: SocketOption): StatusClient
  /** Returns the operator key from --key, or otherwise the key of the selected remote cluster. */
  keyFor(options: KeyOption): OperatorKey | null
  /** Returns the name of the selected remote cluster, or null when the local daemon is used. */
  cluster(): string | null
}

export interface SocketOption {
  readonly socket?: string
}

export interface KeyOption {
  readonly key?: string
}

export interface JsonOption {
  readonly json?: true
}

const DEFAULT_SOCKET = '/run/muster.sock'

/** Functions whose modules are slow to load. An entry point omits those that its commands do not use. */
export interface DaemonAccess {
  readonly connectTo?: (socket: string) => DaemonClient
  readonly connectForStatus?: (socket: string) => StatusClient
  readonly readOperatorKey?: (file: string) => OperatorKey
}

function notLoaded(): never {
  throw new Error('the entry point did not load a function that this command needs')
}

export function createContext(
  io: Io,
  build: string,
  { connectTo = notLoaded, connectForStatus = connectTo, readOperatorKey = notLoaded }: DaemonAccess,
  setExitCode: Context['setExitCode'],
  features: readonly CliFeature[],
): Context {
  let remoteCluster: RemoteCluster | null = null
  let localDaemonOptions: SocketOption | null = null
  // A client is reused, so that it checks the daemon's release only once.
  const localClients = new Map<string, DaemonClient>()
  const cluster = (): string | null => remoteCluster?.name ?? null

  const resolveSocketPath = ({ socket }: SocketOption): string =>
    socket ?? (readMachineEnvironment(io.env).service.MUSTER_SOCKET || DEFAULT_SOCKET)

  const connect: Context['connect'] = (options) => {
    if (remoteCluster !== null) return remoteCluster.client

    const socket = resolveSocketPath(options)
    const client = localClients.get(socket) ?? connectTo(socket)
    localClients.set(socket, client)
    return client
  }

  const printData = (text: string): void => void io.stdout.write(`${text}\n`)

  const localNetworkName = async (): Promise<string | undefined> => {
    if (localDaemonOptions === null) return undefined
    // Some commands, such as `muster reset`, also work while the daemon is stopped.
    const status = await connect(localDaemonOptions)
      .status()
      .catch(() => null)
    return status?.cluster.network
  }

  const labelPrompt = async (question: string): Promise<string> => {
    const clusterName = cluster() ?? (await localNetworkName())
    if (!clusterName) return question
    return withClusterOption(question, cluster()).replace(
      /.*$/,
      (lastLine) => `Cluster ${clusterName}: ${lastLine}`,
    )
  }

  return {
    io: { ...io, labelPrompt },
    features,
    version: build.replace(/\+.*/, ''),
    build,
    setExitCode,
    terminal: detectTerminal(io.stdout, io.env),
    print: (text) => printData(withClusterOption(text, cluster())),
    printData,
    printJson: (document) => void io.stdout.write(`${jsonText(document)}\n`),
    printSecret: (output) => {
      const text = typeof output === 'string' ? output : jsonText(output)
      writeSecret(io.stdout, text.endsWith('\n') ? text : `${text}\n`)
    },
    printNote: (text) => void io.stderr.write(`${withClusterOption(sanitizeText(text), cluster())}\n`),
    useRemoteCluster: (remote) => {
      remoteCluster = remote
    },
    useLocalDaemon: (options) => {
      localDaemonOptions = options
    },
    connect,
    connectForStatus: (options) => remoteCluster?.client ?? connectForStatus(resolveSocketPath(options)),
    keyFor: ({ key }) => (key === undefined ? (remoteCluster?.key ?? null) : readOperatorKey(key)),
    cluster,
  }
}

export const withSocket = (command: Command): Command =>
  command.option('--socket <path>', `the daemon's socket (default: $MUSTER_SOCKET, else ${DEFAULT_SOCKET})`)

export const withJson = (command: Command): Command =>
  command.option('--json', 'print one JSON document on stdout')

export const withConfig = (command: Command): Command =>
  command.option(
    '--config <file>',
    'a configuration file; can be repeated (default: $MUSTER_CONFIG, else /etc/muster/*.yaml and cloud-config)',
    collectValues,
  )

export const collectValues = (value: string, values: readonly string[] = []): readonly string[] => [
  ...values,
  value,
]

export interface ConfigOption {
  readonly config?: readonly string[]
}

type CommandAdder = (program: Command, context: Context) => unknown

export type CommandLoaders = Readonly<Record<string, () => Promise<CommandAdder>>>

export interface VolumeBackupOption extends SocketOption {
  readonly skipVolumeBackup?: true
}

export interface SettingsEffects {
  /** What the user must confirm. */
  readonly warnings: readonly string[]
  /** Saves what the settings destroy, and calls `send` to apply them. */
  protect(send: () => Promise<void>): Promise<void>
}

export interface CliFeature {
  /**
   * Functions that load the feature's CLI commands, keyed by top-level command name. A loader can also add subcommands
   * to an existing command.
   */
  readonly commands: CommandLoaders
  /** Determines what new cluster settings would destroy. It changes nothing. */
  settingsEffects?(
    current: ClusterSettings,
    desired: ClusterSettings,
    manifests: readonly LocalManifest[],
    options: VolumeBackupOption,
    context: Context,
  ): Promise<SettingsEffects>
  /** A hook that runs in interactive sessions before the user confirms a machine's removal or reset. It may prompt. */
  beforeDeparture?(client: DaemonClient, machine: string, context: Context): Promise<void>
  /** Called in a reset without the daemon, after Kubernetes has stopped and before the state is moved aside. */
  beforeReset?(stateDirectory: string): Promise<void>
}
