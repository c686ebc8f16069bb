/** Defines the context that every command receives, and the options that commands share. */

import type { Command } from 'commander'
import type { DaemonClient } from '../../host/api/client.ts'
import { type OperatorKey, readOperatorKey } from '../operator/operator-key.ts'
import type { RemoteCluster } from '../sites/remote-cluster.ts'
import type { Io } from '../terminal/io.ts'
import { jsonText, plain } from '../terminal/plain.ts'
import { type Terminal, terminalOf } from '../terminal/terminal.ts'
import type { CliFeature } from './feature.ts'

export interface Context {
  readonly io: Io
  readonly features: readonly CliFeature[]
  /** The release version as it appears in package names, such as 0.2.0. */
  readonly version: string
  /** The version including the commit if known, such as 0.2.0+1a2b3c4d. */
  readonly build: string
  readonly terminal: Terminal
  print(text: string): void
  /** Prints the JSON document for `--json` on stdout. */
  printJson(document: unknown): void
  /** Prints a sanitized note or warning on stderr. */
  printNote(text: string): void
  end(exitCode: number): void
  useRemoteCluster(elsewhere: RemoteCluster | null): void
  /** Returns a client for the selected remote cluster, or otherwise for the local daemon. */
  connect(options: SocketOption): DaemonClient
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

export type Connect = (socket: string) => DaemonClient

export function contextOf(
  io: Io,
  build: string,
  connectTo: Connect,
  end: Context['end'],
  features: readonly CliFeature[],
): Context {
  let chosen: RemoteCluster | null = null
  return {
    io,
    features,
    version: build.replace(/\+.*/, ''),
    build,
    end,
    terminal: terminalOf(io.stdout, io.env),
    print: (text) => void io.stdout.write(`${text}\n`),
    printJson: (document) => void io.stdout.write(`${jsonText(document)}\n`),
    printNote: (text) => void io.stderr.write(`${plain(text)}\n`),
    useRemoteCluster: (elsewhere) => {
      chosen = elsewhere
    },
    connect: ({ socket }) => chosen?.client ?? connectTo(socket ?? (io.env.MUSTER_SOCKET || DEFAULT_SOCKET)),
    keyFor: ({ key }) => (key === undefined ? (chosen?.key ?? null) : readOperatorKey(key)),
    cluster: () => chosen?.name ?? null,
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
