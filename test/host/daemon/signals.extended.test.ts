import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'

/** Runs a process with the daemon's signal handlers. It never finishes stopping, and runs `onEnd` for each request. */
function runDaemon(start: string, onEnd = '') {
  const script = `
    import { handleSignals } from '${join(import.meta.dirname, '../../../src/host/daemon/signals.ts')}'
    const log = { write: (_, event, { message }) => console.log(event, message.split('\\n')[0]) }
    const alive = setInterval(() => undefined, 1_000)
    handleSignals(log, { count: () => undefined }, (ending) => { console.log(ending); ${onEnd} })
    ${start}`
  return execa(process.execPath, ['--input-type=module', '--eval', script], { reject: false })
}

it('the daemon logs an unhandled rejection, and keeps running', async () => {
  expect(
    await runDaemon(`Promise.reject(new Error('planted')); setTimeout(() => clearInterval(alive))`),
  ).toMatchObject({ exitCode: 0, stdout: 'daemon.rejection Error: planted' })
})

it('the daemon logs an uncaught exception, and exits with 1 so that it is restarted', async () => {
  expect(await runDaemon(`setTimeout(() => { throw new Error('planted') })`)).toMatchObject({
    exitCode: 1,
    stdout: 'daemon.failed Error: planted',
  })
})

it('the daemon exits with 0 after an uncaught exception if it was told to terminate', async () => {
  expect(await runDaemon(`process.kill(process.pid, 'SIGTERM')`, `throw new Error('planted')`)).toMatchObject(
    {
      exitCode: 0,
      stdout: 'terminated\ndaemon.failed Error: planted',
    },
  )
})

it('a daemon that hangs while stopping ignores a duplicate SIGINT, and exits at a later one', async () => {
  const start = `let now = 0; performance.now = () => now; process.kill(process.pid, 'SIGINT')`
  expect(await runDaemon(start, `now += 600; process.kill(process.pid, 'SIGINT')`)).toMatchObject({
    exitCode: 1,
    stdout: 'interrupted\ninterrupted',
  })
})
