/** Runs the local Helm, which packages folders, downloads charts and renders previews. */

import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { downloaderEnvironment } from '../../../../cli/config/release-downloads.ts'
import type { Context } from '../../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../../cli/framework/errors.ts'
import type { Chart, ChartReference } from '../../../../config/manifest/chart-manifest.ts'
import { isDecrypted, redactDecryptedValues } from '../../../../config/manifest/helm-values.ts'
import { errorCode } from '../../../../core/base/error-text.ts'
import { memoryFile, SHARED_MEMORY_DIRECTORY } from '../../../../host/base/files/anonymous-file.ts'
import {
  inTemporaryDirectory,
  TemporaryDirectoryError,
  temporaryDirectory,
} from '../../../../host/base/files/temporary-directory.ts'
import { runProgram } from '../../../../host/base/run-program.ts'

const HELM_RUN_TIMEOUT_MS = 5 * 60_000
const NO_SPACE_ERROR = /no space left on device|disk quota exceeded/
const LOCAL_WRITE_ERROR = /no space left on device|disk quota exceeded|read-only file system/

/** The local Helm has failed. */
export class HelmError extends CliError {}

interface HelmRunOptions {
  /** What to do if Helm blames the chart. */
  readonly hint: string
  /** The temporary directory to which Helm writes. */
  readonly folder: string
  readonly cwd?: string
  readonly values?: readonly string[]
}

export const referenceArguments = ({
  chart: chartName,
  repo = '',
  version,
  plainHTTP,
}: ChartReference): string[] => [
  ...(plainHTTP ? ['--plain-http'] : []),
  ...[`--repo=${repo}`, `--version=${version}`, '--', chartName],
]

/** Returns Helm's output, or null if Helm is not installed. */
async function runHelm(
  args: readonly string[],
  runOptions: HelmRunOptions,
  context: Context,
): Promise<string | null> {
  // Helm's own temporary files go to the same folder, so that an error about them is recognized too.
  const env = { ...downloaderEnvironment(context), TMPDIR: runOptions.folder }
  const cwdOption = runOptions.cwd === undefined ? {} : { cwd: runOptions.cwd }
  const {
    ok,
    errno,
    stdout,
    why: errorOutput,
  } = await runProgram('helm', args, { env, timeoutMs: HELM_RUN_TIMEOUT_MS, ...cwdOption })

  // A directory on the PATH that the user cannot read turns ENOENT into EACCES.
  if (errno === 'ENOENT' || errno === 'EACCES') return null
  if (ok) return stdout

  if (NO_SPACE_ERROR.test(errorOutput) && errorOutput.includes(runOptions.folder)) {
    throw new TemporaryDirectoryError('ENOSPC')
  }
  const reason = redactDecryptedValues(
    errorOutput.replace(/^Error: |\s*Use --debug flag.*/gm, ''),
    runOptions.values ?? [],
  )
  const message = `helm ${args[0]} failed: ${reason}`
  if (!LOCAL_WRITE_ERROR.test(errorOutput)) throw new HelmError('MUSTER_E_REFUSED', message, runOptions.hint)
  throw new CliError(
    'MUSTER_E_FILE',
    message,
    'Helm cannot write on this computer: free up space, or set HELM_CACHE_HOME to a writable directory',
  )
}

/** Runs `helm package` or `helm pull`, and returns the archive. `withoutHelm` is the hint if Helm is not installed. */
export async function createArchiveWithHelm(
  [command = '', ...args]: readonly string[],
  hints: { readonly hint: string; readonly withoutHelm: string },
  context: Context,
): Promise<Buffer> {
  await using folder = await temporaryDirectory('muster-chart-')
  const runOptions = { hint: hints.hint, folder: folder.path }
  if ((await runHelm([command, '--destination', folder.path, ...args], runOptions, context)) === null) {
    throw new UsageError(
      `muster needs Helm to ${command} this chart, and helm is not on the PATH`,
      hints.withoutHelm,
    )
  }

  const file = (await readdir(folder.path, { withFileTypes: true })).find((entry) => entry.isFile())
  // `helm package` ignores errors while it completes the archive, so a full directory can leave a truncated file.
  await inTemporaryDirectory(writeFile(join(folder.path, 'probe'), '\n'))
  return await readFile(join(folder.path, file?.name ?? ''))
}

/** Renders the chart without access to the cluster. Returns null if Helm is not installed. */
export async function renderChart(
  name: string,
  namespace: string,
  { source, values }: Chart,
  flags: readonly string[],
  context: Context,
): Promise<string | null> {
  await using folder = await temporaryDirectory('muster-chart-')
  await using openFiles = new AsyncDisposableStack()

  const writeTemporaryFile = async (file: string, content: string | Uint8Array): Promise<string> => {
    await inTemporaryDirectory(writeFile(join(folder.path, file), content))
    return join(folder.path, file)
  }

  const writeMemoryFile = async (text: string): Promise<string> => {
    const file = await memoryFile(text).catch((error: unknown) => {
      throw new TemporaryDirectoryError(errorCode(error), SHARED_MEMORY_DIRECTORY)
    })
    return `/proc/${process.pid}/fd/${openFiles.use(file).fd}`
  }

  const valuesArgs: string[] = []
  for (const [index, text] of values.entries()) {
    valuesArgs.push(
      `--values=${isDecrypted(text) ? await writeMemoryFile(text) : await writeTemporaryFile(`values-${index}.yaml`, text)}`,
    )
  }

  const isReference = 'chart' in source
  const chartArgs = isReference ? referenceArguments(source) : [await writeTemporaryFile('chart.tgz', source)]
  const hint = 'correct the chart or its values; a chart that must query the cluster cannot be previewed'
  // Helm 3 prefers a folder in its working directory to the repository's chart of the same name.
  const runOptions = { hint, values, folder: folder.path, ...(isReference && { cwd: folder.path }) }
  return await runHelm(
    ['template', name, '--namespace', namespace, ...flags, ...valuesArgs, ...chartArgs],
    runOptions,
    context,
  )
}
