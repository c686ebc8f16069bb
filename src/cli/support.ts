/** Implements `muster support`, which collects diagnostics from all machines into an archive. */

import { open } from 'node:fs/promises'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import type { Command } from 'commander'
import { packTar } from 'modern-tar'
import { ConfigError, type ConfigInputs, readConfig, settingsAsFiles } from '../config.ts'
import { errorCode, errorText } from '../core/base/error-text.ts'
import type { StatusNode } from '../core/status/status.ts'
import type { DaemonClient } from '../host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../host/api/errors.ts'
import { limitConcurrency } from '../host/base/limit-concurrency.ts'
import { offlineSupportFiles, type SupportFileChunk } from '../host/observe/support/offline-support.ts'
import {
  type ConfigOption,
  type Context,
  type SocketOption,
  withConfig,
  withSocket,
} from './framework/context.ts'
import { CliError, throwIfInterrupted } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'

const HELP = `
For each reachable machine, the archive contains the status, history, events, \`muster doctor\` results, versions,
settings, and recent logs of muster and of k3s, k0s or etcd. missing.json lists the unreachable machines. If the daemon
is not running, the archive covers only this machine.

Each machine redacts tokens, keys and passwords before it sends anything. Names, addresses and log lines are not
redacted, so review the archive before you share it.

Exit codes: 0 the archive is written, 1 failure, 2 usage or configuration error.

Examples:
  muster support
  muster support /tmp/shop-12.tar.gz`

export function addSupport(program: Command, context: Context): void {
  withSocket(withConfig(program.command('support')))
    .argument('[file]', 'the file to write (default: ./muster-support-TIME.tar.gz)')
    .helpGroup(HELP_GROUPS.repair)
    .summary('collect diagnostics into an archive for a bug report')
    .description('Collects diagnostics from all machines into an archive, with secrets redacted.')
    .addHelpText('after', HELP)
    .action((file: string | undefined, options: ConfigOption & SocketOption) =>
      createSupportArchive(file, options, context),
    )
}

type MachineFiles = ReadonlyMap<string, string>

/** The number of machines that are queried in parallel. Each sends a few hundred kilobytes. */
const PARALLEL_QUERIES_MAX = 4

async function createSupportArchive(
  outputFile: string | undefined,
  options: ConfigOption & SocketOption,
  context: Context,
): Promise<void> {
  const { io, print, printNote } = context
  const archiveName = `muster-support-${io.now().toISOString().slice(0, 19).replaceAll(/[-:]/g, '').replace('T', '-')}`
  const file = outputFile ?? `${archiveName}.tar.gz`
  const stopSignal = io.stopSignal()

  const filesByMachine = new Map<string, MachineFiles>()
  const missingMachines: { readonly name: string; readonly why: string }[] = []
  const status = await context
    .connect(options)
    .status()
    .catch((error: unknown) => {
      if (error instanceof NoDaemonError && options.socket === undefined && context.cluster() === null) {
        return null
      }
      throw error
    })

  if (status === null) {
    printNote('no daemon answers on this machine, so the archive contains only local diagnostics')
    const inputs: ConfigInputs = { files: options.config ?? [], env: io.env, flags: {}, mayBeMember: true }
    filesByMachine.set('this-machine', await collectFiles(localFiles(inputs, context.build, stopSignal)))
  } else {
    const client = context.connect(options)
    // With a remote cluster, continue with the other machines after a connection error. With the local daemon, a
    // connection error means that the daemon has stopped, so no more diagnostics can be collected.
    const isRemote = context.cluster() !== null
    const members = status.nodes.filter(({ role, path }) => role !== 'pending' || path === 'self')

    const collectFromNode = async (node: StatusNode): Promise<void> => {
      try {
        filesByMachine.set(
          directoryNameFor(node, members),
          await collectFiles(fetchChunks(client, node, stopSignal)),
        )
      } catch (error) {
        if (!(error instanceof DaemonApiError || (isRemote && error instanceof NoDaemonError))) throw error
        missingMachines.push({ name: node.name, why: error.message })
        printNote(`not in the archive: ${error.message}`)
      }
    }

    const runLimited = limitConcurrency(PARALLEL_QUERIES_MAX)
    await Promise.all(members.map((node) => runLimited(() => collectFromNode(node))))
  }

  throwIfInterrupted(stopSignal)
  await writeArchive(file, await packArchive(archiveName, filesByMachine, missingMachines))

  const { size } = filesByMachine
  print(
    `wrote ${file} with the diagnostics of ${size} machine${size === 1 ? '' : 's'}${missingMachines.length === 0 ? '' : `, ${missingMachines.length} missing`}`,
  )
}

/** Returns a safe, unique directory name for a machine. Machine names can repeat or contain path characters. */
function directoryNameFor({ id, name }: StatusNode, nodes: readonly StatusNode[]): string {
  const safeName = name.replaceAll(/[^A-Za-z0-9-]/g, '_').slice(0, 64)
  return nodes.some((other) => other.name === name && other.id !== id)
    ? `${safeName}-${id.slice(-8)}`
    : safeName
}

const fetchChunks = (
  client: DaemonClient,
  { id }: StatusNode,
  stopSignal: AbortSignal,
): AsyncIterable<SupportFileChunk> => client.support({ node: id }, stopSignal)

async function* localFiles(
  inputs: ConfigInputs,
  version: string,
  stopSignal: AbortSignal,
): AsyncGenerator<SupportFileChunk> {
  try {
    const config = readConfig(inputs)
    yield* offlineSupportFiles({ config, version, settings: settingsAsFiles(config, null) }, stopSignal)
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    // Configuration errors are safe to include, because they never quote secrets.
    yield { file: 'config-faults.log', text: error.message.slice(0, 8_000) }
  }
}

/** The size limit for one machine's files, which is far above the normal size. */
const MACHINE_FILES_SIZE_MAX = 64 * 1024 * 1024

async function collectFiles(chunks: AsyncIterable<SupportFileChunk>): Promise<MachineFiles> {
  const files = new Map<string, string>()
  let length = 0
  for await (const { file, text } of chunks) {
    length += text.length
    if (length > MACHINE_FILES_SIZE_MAX) break
    files.set(file, (files.get(file) ?? '') + text)
  }
  return files
}

async function packArchive(
  archiveName: string,
  filesByMachine: ReadonlyMap<string, MachineFiles>,
  missingMachines: readonly object[],
): Promise<Buffer> {
  const entry = (name: string, body: string) => ({
    header: { name: `${archiveName}/${name}`, size: Buffer.byteLength(body), mode: 0o600 },
    body,
  })

  const entries = [...filesByMachine].flatMap(([directory, files]) =>
    [...files].map(([name, text]) => entry(`${directory}/${name}`, text.toWellFormed())),
  )
  const tar = await packTar([
    entry('missing.json', `${JSON.stringify(missingMachines, null, 2)}\n`),
    ...entries,
  ])
  return await promisify(gzip)(tar)
}

/** Writes the archive, and fails if the file exists so that an earlier archive is not lost. */
async function writeArchive(path: string, content: Buffer): Promise<void> {
  try {
    const file = await open(path, 'wx', 0o600)
    await file.writeFile(content).finally(() => file.close())
  } catch (error) {
    const reason = errorCode(error) === 'EEXIST' ? 'it already exists' : errorText(error)
    throw new CliError(
      'MUSTER_E_ARCHIVE',
      `cannot write ${path}: ${reason}`,
      'choose a different output file: `muster support FILE`',
    )
  }
}
