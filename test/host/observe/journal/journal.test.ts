import { appendFileSync, copyFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { createLog, type Log } from '../../../../src/host/base/log/log.ts'
import {
  type Journal,
  type JournalQuery,
  startJournal,
} from '../../../../src/host/observe/journal/journal.ts'
import { type LogLine, logLineSchema } from '../../../../src/host/observe/journal/log-line.ts'
import { startLogRingBuffer } from '../../../../src/host/observe/journal/log-ring-buffer.ts'
import { outputReader } from '../../../../src/host/observe/journal/output-reader.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'

let directory: string
let file: string
let log: Log
let journal: Journal
const SECRET = 'correct-horse-battery'

beforeEach(() => {
  directory = testDirectory()
  file = join(directory, 'k3s.log')
  log = createLog({ format: 'json', level: 'info' }, () => undefined)
  journal = startJournal({
    log,
    unit: null,
    program: () => ({ source: 'k3s', file, units: [] }),
    secrets: async () => [SECRET],
  })
})
afterEach(() => {
  journal?.stop()
})

const query: JournalQuery = { of: 'all', ageMs: null, lines: 100, follow: false }
const read = async (changes: Partial<JournalQuery> = {}): Promise<LogLine[]> => {
  const lines: LogLine[] = []
  for await (const line of journal.read({ ...query, ...changes }, new AbortController().signal))
    lines.push(line)
  return lines
}
const texts = async (changes?: Partial<JournalQuery>): Promise<string[]> =>
  (await read(changes)).map(({ text }) => text)
const k3s = (at: string, text: string): string => `time="${at}" level=info msg="${text}"\n`

describe('the log reader', () => {
  it('returns the last lines that muster logged', async () => {
    for (let n = 1; n <= 5; n++) log.write('info', `event.${n}`, { n })
    expect(await texts({ of: 'muster', lines: 2 })).toEqual(['event.4', 'event.5'])
    expect((await read({ of: 'muster' }))[0]).toMatchObject({
      source: 'muster',
      level: 'info',
      fields: { n: 1 },
    })
  })

  it('keeps at most 1,000 lines in memory', async () => {
    for (let n = 1; n <= 2_500; n++) log.write('info', `event.${n}`)
    const kept = await texts({ of: 'muster', lines: 10_000 })
    expect([kept.length, kept[0], kept.at(-1)]).toEqual([1_000, 'event.1501', 'event.2500'])
  })

  it('adds lines from before the daemon’s last restart if the in-memory buffer has fewer lines than were requested', async () => {
    const ring = startLogRingBuffer(log, 3)
    for (let n = 1; n <= 9; n++) log.write('info', `event.${n}`)
    const at = '2020-01-01T00:00:00.000Z'
    const earlier: LogLine = { at, source: 'muster', level: 'info', text: 'event.0', fields: {} }
    const reader = ring.reader({ recent: async () => [earlier] })
    const texts = async (lines: number) =>
      (await reader.recent({ since: null, lines })).map(({ text }) => text)
    expect(await texts(5)).toEqual(['event.0', 'event.7', 'event.8', 'event.9'])
    expect(await texts(3)).toEqual(['event.7', 'event.8', 'event.9'])
    ring.stop()
  })

  it('returns nothing if zero lines are requested', async () => {
    writeFileSync(file, 'something\n')
    log.write('info', 'event.one')
    expect(await texts({ lines: 0 })).toEqual([])
  })

  it('keeps a line within the length limit even if the "[secret]" placeholders make the line longer', async () => {
    writeFileSync(file, `${'password=a '.repeat(1_000)}\n`)
    const [line] = await read({ of: 'program' })
    expect(logLineSchema.parse(line).text).toMatch(/^(?:password=\[secret\] ){200}/)
  })

  it('merges the muster and k3s logs by timestamp, and keeps a line without a timestamp after the line that preceded it', async () => {
    writeFileSync(
      file,
      `${k3s('2020-01-01T00:00:01Z', 'first')}a stack trace\n${k3s('2999-01-01T00:00:00Z', 'last')}`,
    )
    log.write('info', 'between.them')
    const all = await texts()
    expect(all.map((text) => /first|stack|between|last/.exec(text)?.[0])).toEqual([
      'first',
      'stack',
      'between',
      'last',
    ])
    expect(await texts({ ageMs: 60_000 })).toHaveLength(2)
  })

  it('returns the lines of the rotated k3s log file before the lines of the current file', async () => {
    writeFileSync(`${file}.1`, 'older\n')
    writeFileSync(file, 'newer\nhalf a li')
    expect(await texts({ of: 'program' })).toEqual(['older', 'newer'])
  })

  it('redacts secrets from both the muster log and the k3s log', async () => {
    writeFileSync(file, `password ${SECRET} refused\n`)
    log.write('info', 'program.said', { text: `it is ${SECRET}` })
    const shown = JSON.stringify(await read())
    expect(shown).not.toContain(SECRET)
    expect(shown.match(/\[secret\]/g)).toHaveLength(2)
  })

  it('streams new lines without losing any, even if log rotation truncates the file', async () => {
    writeFileSync(file, 'zero\n')
    log.write('info', 'event.zero')
    const controller = new AbortController()
    const seen: string[] = []
    const following = (async () => {
      for await (const { text } of journal.read({ ...query, follow: true }, controller.signal))
        seen.push(text)
    })()
    const until = (text: string) => eventually(() => expect(seen).toContain(text))
    await until('zero')
    log.write('info', 'event.one')
    appendFileSync(file, 'one\ntw')
    await until('one')
    appendFileSync(file, 'o\n')
    await until('two')
    copyFileSync(file, `${file}.1`)
    truncateSync(file)
    appendFileSync(file, '3\n')
    await until('3')
    controller.abort()
    await following
    expect(seen.toSorted()).toEqual(['3', 'event.one', 'event.zero', 'one', 'two', 'zero'])
  })
})

it('a slow client that follows the log is told how many lines were dropped, each time that it falls behind', async () => {
  log.write('info', 'first')
  const lines = journal.read({ ...query, of: 'muster', follow: true }, new AbortController().signal)
  await lines.next()
  log.write('info', 'second')
  await lines.next()

  for (let count = 0; count < 2_005; count++) log.write('info', 'flood')
  expect((await lines.next()).value).toMatchObject({ text: 'log.missed', fields: { lines: 5 } })

  // The buffer is still full.
  for (let count = 0; count < 3; count++) log.write('info', 'flood')
  for (let count = 0; count < 2_000; count++) await lines.next()
  log.write('info', 'last')
  expect((await lines.next()).value).toMatchObject({ text: 'log.missed', fields: { lines: 3 } })
  await lines.return()
})

it('a followed log file that is missing at first is read once the program has created it', async () => {
  const seen: string[] = []
  const reader = outputReader('k3s', file)
  expect(await reader.recent({ since: null, lines: 10 })).toEqual([])

  onTestFinished(reader.follow(({ text }) => seen.push(text)))
  writeFileSync(file, 'started\n')
  await eventually(() => expect(seen).toEqual(['started']))
})

it('a followed log file is read again after a read error', async () => {
  const seen: string[] = []
  const reader = outputReader('k3s', file)
  const range = { since: null, lines: 10 }
  await reader.recent(range)
  putFile(join(file, 'obstacle'), '')
  onTestFinished(reader.follow(({ text }) => seen.push(text)))
  // These reads take longer than the reader's first poll.
  for (let count = 0; count < 3; count++) await expect(reader.recent(range)).rejects.toThrow('EISDIR')

  rmSync(file, { recursive: true })
  writeFileSync(file, 'repaired\n')
  await eventually(() => expect(seen).toEqual(['repaired']))
})
