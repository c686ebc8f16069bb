/**
 * Keeps the status on the machine's console up to date, by rewriting the file that agetty shows above the login prompt.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import * as z from 'zod'
import type { Explanation } from '../../core/base/problem.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { asError } from '../../host/base/as-error.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { runProgram } from '../../host/base/run-program.ts'
import { type Context, type SocketOption, withSocket } from '../framework/context.ts'
import { toFailure } from '../framework/failure.ts'
import { readLinks } from '../network-interfaces.ts'
import { type ScreenInfo, screenText } from './screen-text.ts'

/** The refresh interval. Each refresh queries the daemon and runs `ip`. */
const REFRESH_INTERVAL_MS = 10_000
const COMMAND_OPTIONS = { timeoutMs: 60_000 }
const CLOUD_CONFIG_ERRORS = '/run/muster-cloud-config/faults'
const CLOUD_INIT_RESULT = '/run/cloud-init/result.json'

export function addScreen(program: Command, context: Context): void {
  withSocket(program.command('screen', { hidden: true }))
    .argument('<file>', 'the issue file of agetty')
    .summary('keep the status on the console up to date')
    .description(
      'Writes this machine’s name, addresses, cluster and most severe problem to the given file for the console’s login screen, and reloads agetty after each change. Images from `muster image build` run this command.',
    )
    .action((file: string, options: SocketOption) => updateLoop(file, context.connect(options), context))
}

async function updateLoop(file: string, client: DaemonClient, { io }: Context): Promise<void> {
  const stopSignal = io.stopSignal()
  let displayedText = ''
  for (;;) {
    const [links, muster] = await Promise.all([
      readLinks().catch(() => []),
      readDaemonState(client, stopSignal),
    ])
    if (stopSignal.aborted) return

    const text = screenText({ name: hostname(), links, muster, cloudConfig: cloudConfigError() }, io.now())
    if (text !== displayedText) {
      writeFileSync(`${file}.new`, text, { mode: 0o600 })
      renameSync(`${file}.new`, file)
      await runProgram('agetty', ['--reload'], COMMAND_OPTIONS)
      displayedText = text
    }
    await sleep(REFRESH_INTERVAL_MS, undefined, { signal: stopSignal }).catch(() => undefined)
  }
}

async function readDaemonState(client: DaemonClient, stopSignal: AbortSignal): Promise<ScreenInfo['muster']> {
  try {
    return { kind: 'running', status: await client.status(stopSignal) }
  } catch (error) {
    if (error instanceof NoDaemonError) return readServiceState()
    const { message, hint } = toFailure(error) ?? { message: asError(error).message, hint: '' }
    return { kind: 'unresponsive', why: { message, hint } }
  }
}

async function readServiceState(): Promise<ScreenInfo['muster']> {
  const properties = '--property=ActiveState,Result,NRestarts,Job'
  const { stdout } = await runProgram('systemctl', ['show', properties, 'muster'], COMMAND_OPTIONS)
  const hasProperty = (line: RegExp): boolean => line.test(stdout)
  const isStarting = hasProperty(/^(ActiveState=activating|Job=\d+)$/m)
  const hasFailed = !hasProperty(/^Result=success$/m) || (isStarting && !hasProperty(/^NRestarts=0$/m))

  if (!hasFailed) {
    if (isStarting) return { kind: 'starting' }
    return {
      kind: 'away',
      why: { message: 'the muster service was stopped', hint: 'run `systemctl start muster`, or reboot' },
    }
  }

  const journalArgs = [
    '--boot',
    '--identifier=muster',
    '--output=json',
    '--output-fields=MESSAGE,_STREAM_ID',
    '--lines=50',
  ]
  const startError = parseFirstError(
    extractLastRun((await runProgram('journalctl', journalArgs, COMMAND_OPTIONS)).stdout),
  )
  return {
    kind: 'away',
    why: startError ?? { message: 'the service failed', hint: '`journalctl -u muster` shows the cause' },
  }
}

const entrySchema = z.object({ MESSAGE: z.string().catch(''), _STREAM_ID: z.string() })

/** Extracts the daemon's last run from the journal, because errors of earlier runs may already be fixed. */
export function extractLastRun(journal: string): string {
  const entries = journal.split('\n').flatMap((line) => entrySchema.safeParse(jsonOrNull(line)).data ?? [])
  const lastStreamId = entries.at(-1)?._STREAM_ID
  return entries.flatMap(({ MESSAGE, _STREAM_ID }) => (_STREAM_ID === lastStreamId ? MESSAGE : [])).join('\n')
}

/** Parses the errors at the end of a muster command's output, and returns the first of them. */
export function parseFirstError(output: string): Explanation | null {
  const lines = output.trimEnd().split('\n')
  const errorLines = lines.slice(lines.findLastIndex((line) => !/^(muster: | {2})/.test(line)) + 1)
  const [, message, hint = ''] =
    /^muster: (.*)(?:\n {2}(?!hint: ).*)*(?:\n {2}hint: (.*))?/.exec(errorLines.join('\n')) ?? []
  return message === undefined ? null : { message, hint }
}

const resultSchema = z.object({ v1: z.object({ errors: z.array(z.unknown()) }) })

function cloudConfigError(): Explanation | null {
  const readIfExists = (file: string): string => (existsSync(file) ? readFileSync(file, 'utf8') : '')
  const firstError = parseFirstError(readIfExists(CLOUD_CONFIG_ERRORS))
  if (firstError !== null) return firstError

  // Do not show cloud-init's error text, because it may quote a command that contains a password.
  const errors = resultSchema.safeParse(jsonOrNull(readIfExists(CLOUD_INIT_RESULT))).data?.v1.errors ?? []
  if (errors.length === 0) return null
  return {
    message: 'cloud-init reported errors',
    hint: '`sudo cloud-init status --long` shows what failed',
  }
}
