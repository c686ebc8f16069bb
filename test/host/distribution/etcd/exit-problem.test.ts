import { appendFileSync, closeSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { OutputLog } from '../../../../src/host/base/log/output-log.ts'
import { exitReason } from '../../../../src/host/distribution/etcd/exit-problem.ts'
import { useEmptyDirectory } from '../../../directories.ts'

const logLine = (level: string, msg: string, error?: string): string =>
  `${JSON.stringify({ level, ts: '2026-11-25T00:00:00Z', caller: 'x.go:1', msg, error })}\n`

describe('the reported cause of an etcd exit', () => {
  it.each([
    [
      'port-taken',
      'that its port is in use',
      logLine('fatal', 'discovery failed', 'listen tcp 10.86.0.1:2380: bind: address already in use'),
    ],
    [
      'interface-missing',
      'that its listen address does not exist',
      logLine('error', 'x', 'listen tcp 10.86.0.1:2380: bind: cannot assign requested address'),
    ],
    [
      'no-space',
      'a full disk',
      logLine('fatal', 'failed to create WAL', 'write 0.tmp: no space left on device'),
    ],
    ['no-space', 'a quota error', logLine('fatal', 'failed to save', 'write 0.tmp: disk quota exceeded')],
    ['damaged', 'a WAL checksum mismatch', logLine('fatal', 'discovery failed', 'walpb: crc mismatch')],
    [
      'damaged',
      'an oversized WAL entry',
      logLine('fatal', 'discovery failed', 'wal: max entry size limit exceeded'),
    ],
    ['damaged', 'a bad protobuf type', logLine('fatal', 'discovery failed', 'proto: illegal wireType 6')],
    [
      'damaged',
      'an invalid protobuf tag',
      logLine('fatal', 'discovery failed', 'proto: Record: illegal tag -7 (wire type 4)'),
    ],
    ['damaged', 'an invalid database', logLine('panic', 'failed to open database', 'invalid database')],
    [
      'damaged',
      'a panic about unreadable database pages',
      'panic: freepages: failed to get all reachable pages (page 0: invalid type: unknown<00>)\n',
    ],
    [
      'unwritable',
      'that its WAL is on a read-only file system',
      logLine('fatal', 'failed to open WAL', 'open 0.wal: read-only file system'),
    ],
    [
      'other',
      'only that /proc is read-only',
      logLine('error', 'x', 'open /proc/sys/net/core/somaxconn: read-only file system'),
    ],
    [
      'removed',
      'that it was removed from the cluster',
      logLine('warn', 'server error', 'the member has been permanently removed from the cluster'),
    ],
  ])('is "%s" if etcd logs %s', (cause, _, output) => {
    expect(
      exitReason(logLine('warn', 'before') + output + logLine('info', 'closing etcd server')).cause,
    ).toBe(cause)
  })

  it('is the most severe log message, not the last line or a stack trace, if the log matches no known cause', () => {
    const output = `${logLine('panic', 'failed to open wal', 'file is corrupt')}goroutine 1 [running]:\nmain.go:3\n`
    expect(exitReason(output)).toEqual({ cause: 'other', text: 'failed to open wal: file is corrupt' })
    expect(exitReason('panic: runtime error\n\ngoroutine 1:\n').text).toBe('panic: runtime error')
    expect(exitReason('').text).toBe('nothing')
  })

  it('is not classified as "removed" if the logged removal error is about another etcd member', () => {
    const output = logLine(
      'warn',
      'lost the TCP streaming connection',
      'the member has been permanently removed',
    )
    expect(exitReason(output).cause).toBe('other')
  })

  it('is always one line of limited length', () => {
    const { text } = exitReason(logLine('fatal', 'x'.repeat(5_000)))
    expect(text).toHaveLength(300)
    expect(exitReason('{ no JSON\n'.repeat(3)).text).toBe('nothing')
  })
})

describe('the etcd log file', () => {
  const directory = useEmptyDirectory()

  it('is rotated to etcd.log.1 when the size limit is exceeded, even while etcd has the file open', () => {
    const log = new OutputLog(join(directory, 'etcd.log'))
    const file = log.open()
    writeSync(file, 'old '.repeat(100))
    log.rotate(1_000)
    expect(log.size()).toBe(400)
    log.rotate(100)
    expect(log.size()).toBe(0)
    writeSync(file, 'new')
    closeSync(file)
    expect(readFileSync(log.path, 'utf8')).toBe('new')
    expect(readFileSync(`${log.path}.1`, 'utf8')).toBe('old '.repeat(100))
  })

  it('is truncated even if the rotated copy cannot be written', () => {
    // Names have 255 characters at most, so the rotated file cannot exist.
    const log = new OutputLog(join(directory, 'x'.repeat(254)))
    appendFileSync(log.path, 'old')
    log.rotate(1)
    expect(log.size()).toBe(0)
  })

  it('is searched for an exit reason only in the lines that were written since etcd last started', () => {
    const log = new OutputLog(join(directory, 'etcd.log'))
    const reasonSince = (since: number): string => exitReason(log.tail(since)).text
    expect(reasonSince(0)).toBe('nothing')
    appendFileSync(log.path, logLine('fatal', 'the run before'))
    const offset = log.size()
    expect(reasonSince(offset)).toBe('nothing')
    appendFileSync(log.path, logLine('fatal', 'this run'))
    expect(reasonSince(offset)).toBe('this run')
    log.rotate(1)
    appendFileSync(log.path, logLine('fatal', 'after'))
    expect(reasonSince(offset + 10_000)).toBe('after')
  })
})
