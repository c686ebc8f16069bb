import { closeSync, openSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { describe, expect, it, onTestFinished } from 'vitest'
import { Secret } from '../../../../src/core/base/secret.ts'
import {
  createLog,
  createLogSink,
  type LogEvent,
  type LogOptions,
  parseLogOptions,
} from '../../../../src/host/base/log/log.ts'
import { testDirectory } from '../../../directories.ts'

function logged(options: Partial<LogOptions>, write: (log: ReturnType<typeof createLog>) => void): string[] {
  const lines: string[] = []
  write(createLog({ format: 'json', level: 'info', ...options }, (line) => lines.push(line)))
  return lines
}

const TOKEN = 'muster1EbQp7QFLnTdx3nKb3RtXq8UzVqvY2JHcW9sNkTfa5dMgRrPZe'

describe('a log line', () => {
  it('is one JSON document with time, level, event and fields', () => {
    const [line] = logged({}, (log) =>
      log.write('info', 'plan.committed', { index: 3, by: 'rack-1', ok: true }),
    )
    expect(line?.endsWith('\n')).toBe(true)
    const { at, ...rest } = JSON.parse(line ?? '')
    expect(Date.parse(at)).toBeGreaterThan(0)
    expect(rest).toEqual({ level: 'info', event: 'plan.committed', index: 3, by: 'rack-1', ok: true })
  })

  it('is written as human-readable text if the log format is `text`', () => {
    const [line] = logged({ format: 'text' }, (log) =>
      log.write('warn', 'store.failed', { message: 'no space left', tries: 2 }),
    )
    expect(line).toMatch(/^\d\d:\d\d:\d\d\.\d{3} warn {2}store\.failed message="no space left" tries=2\n$/)
  })

  it('contains no raw newline or control character, even if a logged peer name does', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), (name) => {
        for (const format of ['json', 'text'] as const) {
          const [line = '', ...more] = logged({ format }, (log) => log.write('info', 'peer.seen', { name }))
          expect(more).toEqual([])
          expect(line.slice(0, -1)).not.toMatch(/\p{Cc}/u)
        }
      }),
    )
  })

  it('escapes terminal control characters, including non-ASCII ones', () => {
    const name = 'rack\u009b2J\u007f\u202e'
    const [line = ''] = logged({ format: 'json' }, (log) => log.write('info', 'peer.seen', { name }))
    expect(line).toContain('rack\\u009b2J\\u007f\\u202e')
    expect(JSON.parse(line).name).toBe(name)
  })

  it('is not written if its level is below the configured log level', () => {
    expect(logged({ level: 'warn' }, (log) => log.write('info', 'small.talk'))).toEqual([])
    expect(logged({ level: 'debug' }, (log) => log.write('debug', 'small.talk'))).toHaveLength(1)
  })
})

describe('a secret in the log', () => {
  const PEM =
    '-----BEGIN EC PRIVATE KEY-----\nMHcCAQEEIIrYSSNQFaA2Hwf1duRSxKtLYX5CB04fSeQ6tF1aY/PuoAoGCCqGSM49\n-----END'
  const SWARM =
    '/key/swarm/psk/1.0.0/\n/base16/\n0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef'

  it('is replaced with [secret] if the value is a Secret object, is in a field such as privateKey, or looks like a token or key', () => {
    for (const format of ['json', 'text'] as const) {
      const events: LogEvent[] = []
      const lines = logged({ format }, (log) => {
        log.subscribe((event) => events.push(event))
        log.write('error', 'config.bad', {
          wrapped: new Secret('wrapped-value'),
          agentToken: 'named-value',
          privateKey: 'named-value',
          message: `the line "token: ${TOKEN}" is wrong`,
          text: SWARM,
          file: PEM,
          kind: 'etcd',
        })
      })
      const output = lines.join('') + JSON.stringify(events)
      for (const secret of [
        'wrapped-value',
        'named-value',
        TOKEN,
        TOKEN.slice(0, 30),
        '0123456789abcdef',
        'MHcCAQ',
      ]) {
        expect(output).not.toContain(secret)
      }
      expect(output).toContain('[secret]')
      expect(output).toContain('etcd')
    }
  })
})

describe('log subscribers', () => {
  it('receive events until they unsubscribe', () => {
    const seen: string[] = []
    logged({}, (log) => {
      const leave = log.subscribe((event) => seen.push(event.event))
      log.write('info', 'first')
      log.write('debug', 'unheard')
      leave()
      log.write('info', 'second')
    })
    expect(seen).toEqual(['first'])
  })
})

describe('MUSTER_LOG', () => {
  it('sets the log format and level, with defaults that depend on whether stderr is a terminal', () => {
    expect(parseLogOptions(undefined, true)).toEqual({ format: 'text', level: 'info' })
    expect(parseLogOptions(undefined, false)).toEqual({ format: 'json', level: 'info' })
    expect(parseLogOptions('json', true)).toEqual({ format: 'json', level: 'info' })
    expect(parseLogOptions('text, DEBUG', false)).toEqual({ format: 'text', level: 'debug' })
    expect(parseLogOptions('loud', true)).toEqual({ format: 'text', level: 'info' })
  })
})

const MIB = 1024 * 1024
const LINE = `${'x'.repeat(64 * 1024 - 1)}\n`

/** Returns the size of the log file after writing 20 MiB. */
function sizeAfterWrites(flags: 'a' | 'w'): { readonly now: number; readonly before: string | null } {
  const directory = testDirectory()
  const path = join(directory, 'muster.log')
  const file = openSync(path, flags)
  const write = createLogSink(file)
  for (let i = 0; i < 320; i++) write(LINE)
  closeSync(file)
  const isKept = statSync(`${path}.1`, { throwIfNoEntry: false }) !== undefined
  return { now: statSync(path).size, before: isKept ? readFileSync(`${path}.1`, 'utf8') : null }
}

describe('a log file', () => {
  it('is rotated when the file reaches the size limit, and the older lines are kept in a second file', () => {
    const { now, before } = sizeAfterWrites('a')
    expect(now).toBeLessThan(9 * MIB)
    expect(before?.endsWith(LINE)).toBe(true)
  })

  it('is never rotated if it was not opened in append mode, even above the size limit', () => {
    expect(sizeAfterWrites('w')).toEqual({ now: 20 * MIB, before: null })
  })

  it('does not make log lines pile up in memory without limit while the disk is full', () => {
    setFlagsFromString('--expose-gc')
    const collect: () => void = runInNewContext('gc')
    const file = openSync('/dev/full', 'a')
    onTestFinished(() => closeSync(file))
    const write = createLogSink(file)
    const usedBy = (count: number): number => {
      for (let i = 0; i < count; i++) write(`${i} ${'x'.repeat(1_000)}\n`.toUpperCase())
      collect()
      return process.memoryUsage().heapUsed
    }
    const first = usedBy(1_000)
    expect(usedBy(12_000) - first).toBeLessThan(4 * MIB)
  })
})
