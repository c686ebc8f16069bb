/** Tests the file helpers on full and read-only file systems, each in a mount namespace of its own. */
import { join } from 'node:path'
import { execa } from 'execa'
import { describe, expect, it } from 'vitest'
import { testDirectory } from '../../../directories.ts'

const HOST = join(import.meta.dirname, '../../../../src/host')
const SMALL = 'size=16k'

/**
 * Runs JavaScript with the exports of a module as `tested`, and returns its result.
 * @param mounts the options of a tmpfs for /dev/shm, and of another for the temporary directory
 */
async function runWith(mounts: { memory?: string; temporary?: string }, module: string, body: string) {
  const { memory = 'rw', temporary = 'rw' } = mounts
  const mount = `mount -t tmpfs -o ${memory} none /dev/shm && mount -t tmpfs -o ${temporary} none "$TMPDIR" && exec "$@"`
  const script = `
    import fs from 'node:fs'
    import * as tested from '${join(HOST, module)}'
    const directory = process.env.TMPDIR
    const deviceOf = (path) => fs.statSync(path, { throwIfNoEntry: false })?.dev
    const devices = [directory, '/dev/shm'].map(deviceOf)
    const openFiles = () => fs.globSync('/proc/self/fd/*').filter((path) => devices.includes(deviceOf(path))).length
    const run = async () => { ${body} }
    const result = await run().catch(({ code, message }) => ({ code, message, openFiles: openFiles() }))
    console.log(JSON.stringify(result))`

  const node = [process.execPath, '--input-type=module', '--eval', script]
  const env = { TMPDIR: testDirectory() }
  const { stdout } = await execa('unshare', ['--mount', 'sh', '-c', mount, 'sh', ...node], { env })
  return JSON.parse(stdout) as unknown
}

describe('the input file of a child process', () => {
  const run = (mounts: Parameters<typeof runWith>[0], name = 'anonymousFile') =>
    runWith(
      mounts,
      'base/files/anonymous-file.ts',
      `await using file = await tested.${name}('x'.repeat(100_000))
      return { bytes: (await file.readFile()).length, names: fs.readdirSync(directory) }`,
    )

  it.each([
    ['is read-only', 'ro'],
    ['has too little space', SMALL],
  ])('is complete and has no name if /dev/shm %s', async (_, memory) => {
    expect(await run({ memory })).toEqual({ bytes: 100_000, names: [] })
  })

  it('fails instead of being truncated if the temporary directory is full too', async () => {
    expect(await run({ memory: SMALL, temporary: SMALL })).toMatchObject({ code: 'ENOSPC', openFiles: 0 })
  })

  it('never falls back to the temporary directory if it holds a secret', async () => {
    expect(await run({ memory: SMALL }, 'memoryFile')).toMatchObject({ code: 'ENOSPC', openFiles: 0 })
  })
})

describe('a temporary CA bundle', () => {
  const run = (mounts: Parameters<typeof runWith>[0]) =>
    runWith(
      mounts,
      'base/outbound/ca-bundle.ts',
      `const pem = fs.readFileSync(tested.temporaryCaBundle({}), 'utf8')
      const { bfree, blocks } = fs.statfsSync('/dev/shm')
      return { end: pem.slice(-26), usedMemory: blocks - bfree }`,
    )

  it.each([
    ['is read-only', 'ro'],
    ['has too little space', SMALL],
  ])('goes to the temporary directory, and leaves nothing in /dev/shm, if /dev/shm %s', async (_, memory) => {
    expect(await run({ memory })).toEqual({ end: '-----END CERTIFICATE-----\n', usedMemory: 0 })
  })

  it('blames the temporary directory if that is full too', async () => {
    expect(await run({ memory: 'ro', temporary: SMALL })).toMatchObject({
      message: expect.stringMatching(/^the temporary directory .* is full$/),
      openFiles: 0,
    })
  })
})

describe('on a full disk', () => {
  it.each(['writeDurably', 'writeDurablySync'])(
    '%s keeps the old content, and frees the space that it has taken',
    async (name) => {
      const body = `
        const path = directory + '/file'
        fs.writeFileSync(path, 'old')
        const code = await (async () => tested.${name}(path, 'x'.repeat(100_000)))().catch(({ code }) => code)
        return { code, content: fs.readFileSync(path, 'utf8'), names: fs.readdirSync(directory) }`
      expect(await runWith({ temporary: SMALL }, 'base/files/durable-file.ts', body)).toEqual({
        code: 'ENOSPC',
        content: 'old',
        names: ['file'],
      })
    },
  )

  it('an oversized log is truncated although it cannot be copied', async () => {
    const body = `
      const log = new tested.OutputLog(directory + '/k3s.log')
      fs.writeFileSync(log.path, 'x'.repeat(16_384))
      log.rotate(1_000)
      return log.size()`
    expect(await runWith({ temporary: SMALL }, 'base/log/output-log.ts', body)).toBe(0)
  })

  it('the state directory can still be locked, and only the holder’s PID is missing', async () => {
    const body = `
      fs.writeFileSync(directory + '/filler', 'x'.repeat(16_384))
      await tested.takeLock(directory + '/lock')
      return await tested.takeLock(directory + '/lock')`
    expect(await runWith({ temporary: SMALL }, 'state/lock.ts', body)).toMatchObject({
      message: 'the state directory is in use by another muster',
      openFiles: 1,
    })
  })
})

it('the daemon keeps logging if its oversized log cannot be rotated because the directory is read-only', async () => {
  const body = `
    const { execFileSync } = await import('node:child_process')
    const path = directory + '/muster.log'
    const descriptor = fs.openSync(path, 'a')
    fs.ftruncateSync(descriptor, 9 * 2 ** 20)
    execFileSync('mount', ['--bind', '-o', 'ro', directory, directory])
    tested.createLogSink(descriptor)('line')
    return fs.statSync(path).size`
  expect(await runWith({}, 'base/log/log.ts', body)).toBe(9 * 2 ** 20 + 'line'.length)
})
