import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { expect, it } from 'vitest'

const at = (path: string): string => JSON.stringify(join(import.meta.dirname, path))

/** A command that waits for a child process, and cleans up when it is interrupted. */
const command = (cleaning: string): string => `
import { execa } from 'execa'
import { processIo } from ${at('../../../src/cli/terminal/io.ts')}
const stopSignal = processIo().stopSignal()
const waiting = execa('sleep', ['1000'], { cancelSignal: stopSignal, reject: false })
console.log('waits')
await waiting
console.log('cleans up')
${cleaning}
console.log('clean')
`

async function started(
  cleaning: string,
): Promise<{ child: ChildProcess; untilPrinted: (word: string) => Promise<void> }> {
  const child = spawn(process.execPath, ['--input-type=module-typescript', '-e', command(cleaning)], {
    cwd: import.meta.dirname,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  let text = ''
  child.stdout.on('data', (piece) => {
    text += piece
  })
  const untilPrinted = async (word: string): Promise<void> => {
    while (!text.includes(`${word}\n`)) {
      if (child.stdout.readableEnded) throw new Error(`it ended, and said only ${text}`)
      await Promise.race([once(child.stdout, 'data'), once(child.stdout, 'end')])
    }
  }
  await untilPrinted('waits')
  return { child, untilPrinted }
}

it.each(['SIGINT', 'SIGTERM', 'SIGHUP'] as const)(
  'a CLI command finishes its cleanup and exits with 0 if it receives %s twice in quick succession',
  async (signal) => {
    // The child's clock is frozen, so both signals seem simultaneous. Its cleanup lasts until the test closes stdin.
    const { child, untilPrinted } = await started(`performance.now = () => 0
      for await (const _ of process.stdin);`)
    const ended = once(child, 'exit')
    child.kill(signal)
    await untilPrinted('cleans up')
    child.kill(signal)
    child.stdin?.end()
    await untilPrinted('clean')
    expect(await ended).toEqual([0, null])
  },
)

it('a CLI command that is cleaning up after a SIGINT is terminated by repeated SIGINTs', async () => {
  const { child, untilPrinted } = await started(
    'await new Promise((resolve) => setTimeout(resolve, 600_000))',
  )
  const ended = once(child, 'exit')
  child.kill('SIGINT')
  await untilPrinted('cleans up')
  const asking = setInterval(() => child.kill('SIGINT'), 100)
  expect(await ended).toEqual([null, 'SIGINT'])
  clearInterval(asking)
})
