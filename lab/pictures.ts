/** `npm run lab -- pictures` records the demo and takes a screenshot of its dashboard, for the README. */
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa, execaNode } from 'execa'
import { runCommand, UsageError } from '../sim/campaign/flags.ts'
import { CHROMIUM_FLAGS } from './machines/chromium.ts'
import { installMissing } from './machines/packages.ts'
import { whyNoNamespaces } from './machines/privileges.ts'
import { until } from './machines/until.ts'
import { type TimedLine, terminalSvg } from './pictures/terminal-svg.ts'

const DEMO = join(import.meta.dirname, 'demo.ts')
const IMAGES = join(import.meta.dirname, '../docs/images')
/** The first mesh address, as seen from inside a machine of the demo. */
const DASHBOARD = 'http://10.86.0.1:7947/'

async function main(): Promise<number> {
  const reason = whyNoNamespaces()
  if (reason !== null) throw new UsageError(`the pictures need machines in network namespaces: ${reason}`)
  await installMissing('lab', (line) => process.stderr.write(`${line}\n`))
  mkdirSync(IMAGES, { recursive: true })
  try {
    const lines = await recordDemo()
    const end = lines.findIndex(({ text }) => text.includes('Checks'))
    const pid = lines.flatMap(({ text }) => /nsenter --target (\d+)/.exec(text)?.[1] ?? [])[0]
    if (end < 0 || pid === undefined) throw new Error('the demo left no machines running in namespaces')
    writeFileSync(join(IMAGES, 'demo.svg'), terminalSvg(lines.slice(0, end - 1)))
    await takeScreenshot(pid)
  } finally {
    await execaNode(DEMO, ['--clean'])
  }
  return 0
}

/** Runs the demo, and leaves its cluster running. The recording starts with the first line of output. */
async function recordDemo(): Promise<TimedLine[]> {
  const lines: TimedLine[] = [{ atMs: 0, text: '# npm run demo' }]
  let startMs: number | undefined
  for await (const text of execaNode(DEMO, ['--keep'], { env: { FORCE_COLOR: '1' } })) {
    startMs ??= performance.now()
    lines.push({ atMs: performance.now() - startMs, text })
  }
  return lines
}

/** @param pid a process in the network namespace of one machine */
async function takeScreenshot(pid: string): Promise<void> {
  const enter = ['--target', pid, '--net']
  await until('the dashboard shows the load of every machine', async () => {
    const { stdout } = await execa('nsenter', [...enter, 'curl', '--silent', '--fail', DASHBOARD])
    return !stdout.includes('usage unknown')
  })
  using profile = mkdtempDisposableSync(join(tmpdir(), 'muster-pictures-'))
  await execa('nsenter', [
    ...enter,
    'chromium',
    ...CHROMIUM_FLAGS,
    `--user-data-dir=${profile.path}`,
    '--window-size=1100,620',
    '--hide-scrollbars',
    `--screenshot=${join(IMAGES, 'dashboard.png')}`,
    DASHBOARD,
  ])
}

process.exitCode = await runCommand('usage: npm run lab -- pictures', main)
