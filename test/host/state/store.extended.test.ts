import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import * as z from 'zod'
import { wrapInEnvelope } from '../../../src/host/state/envelope.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { openStateStore, type StateStore } from '../../../src/host/state/store.ts'
import { StoreError } from '../../../src/host/state/store-errors.ts'

const schema = z.strictObject({ n: z.number(), blob: z.instanceof(Uint8Array).optional() })
type Value = z.infer<typeof schema>
const format = { version: 1, parse: (value: unknown): Value => schema.parse(value) }

let root: string
let directory: string
let opened: StateStore<Value>[]
const cleanups: (() => void)[] = []

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'muster-store-'))
  directory = join(root, 'var', 'lib', 'muster')
  opened = []
})

afterEach(async () => {
  for (const store of opened) await store.close()
  for (const cleanup of cleanups.splice(0).reverse()) cleanup()
  await rm(root, { recursive: true, force: true })
})

async function open(): Promise<StateStore<Value>> {
  const store = await openStateStore(directory, format)
  opened.push(store)
  return store
}

const failure = async (attempt: Promise<unknown>): Promise<StoreError> => {
  const error = await attempt.then(
    () => undefined,
    (reason: unknown) => reason,
  )
  if (!(error instanceof StoreError)) throw new Error(`a StoreError was expected, not ${String(error)}`)
  return error
}

describe('the daemon’s state directory', () => {
  it('keeps the saved state instead of writing one that cannot be read again', async () => {
    const store = await open()
    await store.save({ n: 1 })
    const unreadable = { n: 2, unknown: true }
    expect(await failure(store.save(unreadable))).toMatchObject({ code: 'MUSTER_E_STATE_INVALID' })
    await store.close()
    expect((await open()).load()).toMatchObject({ kind: 'state', value: { n: 1 } })
  })

  it('is created empty and owner-only if it is missing', async () => {
    const store = await open()
    expect(store.load()).toEqual({ kind: 'fresh' })
    expect(statSync(directory).mode & 0o777).toBe(0o700)
    for (const name of readdirSync(directory)) {
      expect(statSync(join(directory, name)).mode & 0o777).toBe(0o600)
    }
  })

  it('contains the last of several saved states after being closed and reopened', async () => {
    const store = await open()
    await Promise.all([store.save({ n: 1 }), store.save({ n: 2 }), store.save({ n: 3 })])
    await store.close()
    expect((await open()).load()).toEqual({ kind: 'state', value: { n: 3 }, version: 1 })
  })

  it('counts as new, not as damaged, if a daemon created an identity key there but never saved a state', async () => {
    const store = await open()
    await loadOrCreateIdentity(store)
    await store.close()
    expect((await open()).load()).toEqual({ kind: 'fresh' })
  })

  it('can still be written to after one save has failed on a value that cannot be serialised', async () => {
    const store = await open()
    await store.save({ n: 1 })
    await expect(store.save({ n: Number.NaN })).rejects.toThrow()
    await store.save({ n: 2 })
    await store.close()
    expect((await open()).load()).toMatchObject({ value: { n: 2 } })
  })
})

describe('the state directory lock', () => {
  it('makes a second daemon fail with an error that names the lock holder’s PID', async () => {
    await open()
    const error = await failure(open())
    expect(error.code).toBe('MUSTER_E_STATE_IN_USE')
    expect(error.data.pid).toBe(process.pid)
    expect(error.message).toContain(String(process.pid))
  })

  it('is released if the holder gets SIGKILL, even if another process reuses the holder’s PID', async () => {
    const writer = startWriter(directory)
    await once(writer.lines, 'line')
    expect((await failure(open())).code).toBe('MUSTER_E_STATE_IN_USE')
    writer.process.kill('SIGKILL')
    await once(writer.process, 'exit')
    // Simulate the reuse of the dead daemon's PID by another process.
    writeFileSync(join(directory, 'lock'), `${process.pid}\n`)
    expect((await open()).load().kind).toBe('state')
  })

  it('is acquired by exactly one of eight simultaneous attempts', async () => {
    const results = await Promise.allSettled(
      Array.from({ length: 8 }, () => openStateStore(directory, format)),
    )
    const winners = results.filter((result) => result.status === 'fulfilled').map((result) => result.value)
    opened.push(...winners)
    expect(winners).toHaveLength(1)
  })
})

describe('kill -9 while saving the state', () => {
  it('leaves a readable state that is at least as new as the last completed save', async () => {
    for (const acknowledgements of [1, 2, 5, 9, 14]) {
      const writer = startWriter(directory)
      let last = -1
      for await (const line of writer.lines) {
        const [kind, value] = line.split(' ')
        if (kind !== 'saved') continue
        last = Number(value)
        if (last % 100 >= acknowledgements) break
      }
      writer.process.kill('SIGKILL')
      if (writer.process.exitCode === null && writer.process.signalCode === null)
        await once(writer.process, 'exit')
      const store = await open()
      const loaded = store.load()
      if (loaded.kind !== 'state') throw new Error(`the state is ${loaded.kind}`)
      expect(loaded.value.n).toBeGreaterThanOrEqual(last)
      expect(readdirSync(directory).sort()).toEqual(['lock', 'state'])
      await store.close()
    }
  })
})

describe('a state file', () => {
  const saved = wrapInEnvelope('MUSTERST', 1, Uint8Array.from([0xa1, 0x61, 0x6e, 0x18, 0x2a])) // {n: 42}

  async function loadFrom(bytes: Uint8Array): Promise<ReturnType<StateStore<Value>['load']>> {
    mkdirSync(directory, { recursive: true })
    await writeFile(join(directory, 'state'), bytes)
    const store = await openStateStore(directory, format)
    await store.close()
    return store.load()
  }

  it('loads with the saved value and format version if the file is intact', async () => {
    expect(await loadFrom(saved)).toEqual({ kind: 'state', value: { n: 42 }, version: 1 })
  })

  it('counts as damaged if it is truncated, no matter where', async () => {
    for (let length = 0; length < saved.length; length++) {
      const loaded = await loadFrom(saved.subarray(0, length))
      expect(loaded.kind, `cut off after ${length} bytes`).toBe('damaged')
    }
  })

  it('counts as damaged if a bit is flipped', async () => {
    for (let bit = 0; bit < saved.length * 8; bit += 3) {
      const bytes = Uint8Array.from(saved)
      bytes[bit >> 3] = (bytes[bit >> 3] ?? 0) ^ (1 << (bit & 7))
      expect((await loadFrom(bytes)).kind, `bit ${bit}`).toBe('damaged')
    }
  })

  it('is kept under another name if damaged, and later saves fail instead of creating a new file', async () => {
    const bytes = saved.subarray(0, 20)
    mkdirSync(directory, { recursive: true })
    await writeFile(join(directory, 'state'), bytes)
    const store = await open()
    const loaded = store.load()
    if (loaded.kind !== 'damaged' || loaded.keptAs === null) throw new Error('it should be damaged and kept')
    expect(new Uint8Array(readFileSync(loaded.keptAs))).toEqual(Uint8Array.from(bytes))
    expect(loaded.message).toContain(loaded.keptAs)
    expect(loaded.hint).toContain('muster reset')
    expect((await failure(store.save({ n: 1 }))).code).toBe('MUSTER_E_STATE_DAMAGED')
    expect(existsSync(join(directory, 'state'))).toBe(false)
  })

  it('is still reported as damaged at the next daemon start after the damaged file has been renamed', async () => {
    const first = await open()
    await loadOrCreateIdentity(first)
    await first.save({ n: 1 })
    await first.close()
    writeFileSync(join(directory, 'state'), 'something else')
    const second = await open()
    const loaded = second.load()
    await second.close()
    const again = (await open()).load()
    if (loaded.kind !== 'damaged' || again.kind !== 'damaged') throw new Error('it should be damaged twice')
    expect(again.keptAs).toBe(loaded.keptAs)
    expect(again.message).toContain(loaded.keptAs ?? 'nothing')
  })

  it('counts as damaged if it has a valid checksum but the wrong schema', async () => {
    const loaded = await loadFrom(wrapInEnvelope('MUSTERST', 1, Uint8Array.from([0x80])))
    expect(loaded).toMatchObject({ kind: 'damaged' })
  })

  it('is reported as damaged if the file has been deleted but the machine’s identity key still exists', async () => {
    const first = await open()
    await loadOrCreateIdentity(first)
    await first.close()
    await rm(join(directory, 'state'))
    expect((await open()).load()).toMatchObject({ kind: 'damaged', keptAs: null })
  })

  it('is rejected and left unchanged if the file has a newer format version than this release supports', async () => {
    const newer = wrapInEnvelope('MUSTERST', 2, Uint8Array.from([0xa0]))
    mkdirSync(directory, { recursive: true })
    await writeFile(join(directory, 'state'), newer)
    const error = await failure(open())
    expect(error.code).toBe('MUSTER_E_STATE_NEWER')
    expect(new Uint8Array(readFileSync(join(directory, 'state')))).toEqual(new Uint8Array(newer))
  })
})

describe('a file of random bytes', () => {
  it('is never accepted as a state file', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), async (bytes) => {
        mkdirSync(directory, { recursive: true })
        await writeFile(join(directory, 'state'), bytes)
        const store = await openStateStore(directory, format)
        await store.close()
        expect(store.load().kind).toBe('damaged')
      }),
      { numRuns: 30 },
    )
  })
})

describe('the daemon’s on-disk state store', () => {
  function mountTmpfs(options: string): void {
    mkdirSync(directory, { recursive: true })
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=128k,${options}`, 'tmpfs', directory])
    cleanups.push(() => execFileSync('umount', ['-l', directory]))
  }

  it('fails to save with MUSTER_E_STATE_FULL while the disk is full, and saves again once space is freed', {
    tags: ['root'],
  }, async () => {
    mountTmpfs('mode=700')
    const store = await open()
    await store.save({ n: 1, blob: new Uint8Array(30_000) })
    const filler = join(directory, 'filler')
    expect(() => writeFileSync(filler, new Uint8Array(1 << 20))).toThrow('ENOSPC')
    const error = await failure(store.save({ n: 2, blob: new Uint8Array(30_000) }))
    expect(error.code).toBe('MUSTER_E_STATE_FULL')
    expect(error.hint).toContain('free')
    expect(readdirSync(directory)).not.toContain('state.new')
    execFileSync('rm', [filler])
    await store.save({ n: 3, blob: new Uint8Array(30_000) })
    await store.close()
    expect((await open()).load()).toMatchObject({ value: { n: 3 } })
  })

  it('refuses to open on a read-only disk, and leaves the data intact', { tags: ['root'] }, async () => {
    mountTmpfs('mode=700')
    const store = await open()
    await store.save({ n: 1 })
    await store.close()
    execFileSync('mount', ['-o', 'remount,ro', directory])
    const error = await failure(open())
    expect(error.code).toBe('MUSTER_E_STATE_READ_ONLY')
    execFileSync('mount', ['-o', 'remount,rw', directory])
    expect((await open()).load()).toMatchObject({ value: { n: 1 } })
  })

  it('fails to open with an I/O error if a parent of the state directory is a regular file', async () => {
    mkdirSync(join(root, 'var'), { recursive: true })
    writeFileSync(join(root, 'var', 'lib'), '')
    expect((await failure(open())).code).toBe('MUSTER_E_STATE_IO')
  })

  it('fails to open with MUSTER_E_STATE_DENIED if another user owns the state directory', {
    tags: ['root'],
  }, async () => {
    await rm(directory, { recursive: true, force: true })
    mkdirSync(directory, { recursive: true })
    for (const path of [root, join(root, 'var'), join(root, 'var', 'lib'), directory]) chmodSync(path, 0o755)
    const script = `
      import { openStateStore } from '${join(process.cwd(), 'src/host/state/store.ts')}'
      process.setuid(65534)
      await openStateStore('${directory}', { version: 1, parse: (value) => value }).catch((error) => console.log(error.code))
    `
    const output = execFileSync(process.execPath, ['--input-type=module', '--eval', script], {
      encoding: 'utf8',
    })
    expect(output.trim()).toBe('MUSTER_E_STATE_DENIED')
  })
})

/** Starts a process that saves an increasing counter, and prints a line after each save. */
function startWriter(path: string) {
  const child = spawn(process.execPath, [join(import.meta.dirname, 'store-writer.ts'), path], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  cleanups.push(() => child.kill('SIGKILL'))
  return { process: child, lines: createInterface({ input: child.stdout }) }
}

describe('after a crash or a disk fault, the store', () => {
  it('discards a half-written state, and loads the last complete one', async () => {
    const store = await open()
    await store.save({ n: 1 })
    await store.close()
    writeFileSync(join(directory, 'state.new'), 'half')

    expect((await open()).load()).toMatchObject({ value: { n: 1 } })
    expect(readdirSync(directory)).not.toContain('state.new')
  })

  it('sets a state file aside that is too large to be read', async () => {
    await (await open()).close()
    truncateSync(join(directory, 'state'), 2 ** 27)
    const loaded = (await open()).load()

    expect(loaded).toMatchObject({ kind: 'damaged', message: expect.stringContaining('too large') })
    expect(statSync(String('keptAs' in loaded && loaded.keptAs)).size).toBe(2 ** 27)
  })

  it('does not mistake an unreadable identity for another node’s state, and refuses to save', async () => {
    const store = await open()
    mkdirSync(join(directory, 'identity'))
    expect(store.holdsOtherState()).toBe(false)
    expect((await failure(store.save({ n: 1 }))).code).toBe('MUSTER_E_STATE_IO')
    expect((await failure(loadOrCreateIdentity(store))).code).toBe('MUSTER_E_STATE_IO')
  })

  it('releases the lock if the state cannot be read, so that the next attempt succeeds', async () => {
    mkdirSync(join(directory, 'state'), { recursive: true })
    expect((await failure(open())).code).toBe('MUSTER_E_STATE_IO')
    await rm(join(directory, 'state'), { recursive: true })
    expect((await open()).load().kind).toBe('fresh')
  })
})
