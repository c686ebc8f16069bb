/** Uses a fake journalctl that behaves like the journalctl of systemd 252. */

import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { startJournal } from '../../../../src/host/observe/journal/journal.ts'
import { journalReader } from '../../../../src/host/observe/journal/journald.ts'
import type { LogLine } from '../../../../src/host/observe/journal/log-line.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { useFakeClock } from '../../base/faults.ts'

const PATH = process.env.PATH ?? ''
let directory: string

const entry = (cursor: string, message: string | number[]): string =>
  JSON.stringify({
    __CURSOR: cursor,
    __REALTIME_TIMESTAMP: '1767323045678901',
    __MONOTONIC_TIMESTAMP: '1',
    _BOOT_ID: 'b',
    MESSAGE: message,
  })

beforeEach(() => {
  directory = testDirectory()
  const program = `#!/bin/sh
echo "$*" >>${directory}/asked
case "$*" in *--follow*) cat ${directory}/later; exec sleep 1000;; esac
case "$*" in *--all*) cat ${directory}/recent;; *) sed -E 's/"MESSAGE":"[^"]{4096,}"/"MESSAGE":null/' ${directory}/recent;; esac
`
  writeFileSync(join(directory, 'journalctl'), program, { mode: 0o755 })
  process.env.PATH = `${directory}${delimiter}${PATH}`
})
afterEach(() => {
  process.env.PATH = PATH
})

it('the journald reader returns both muster’s JSON events and plain text lines, and then streams the entries that are added later', async () => {
  const event = { level: 'warn', at: '2026-01-02T03:04:05.000Z', event: 'store.failed', tries: 2 }
  const long = 'x'.repeat(5_000)
  const lines = [entry('c0', long), entry('c1', JSON.stringify(event)), entry('c2', [104, 105]), 'no JSON']
  writeFileSync(join(directory, 'recent'), `${lines.toReversed().join('\n')}\n`)
  writeFileSync(join(directory, 'later'), `${entry('c3', 'something new')}\n`)
  const reader = journalReader('muster', ['muster.service'])
  expect(await reader.recent({ since: 5_000, lines: 7 })).toEqual([
    { at: '2026-01-02T03:04:05.678Z', source: 'muster', level: null, text: long, fields: {} },
    { at: event.at, source: 'muster', level: 'warn', text: 'store.failed', fields: { tries: 2 } },
    { at: '2026-01-02T03:04:05.678Z', source: 'muster', level: null, text: 'hi', fields: {} },
  ])
  const seen: LogLine[] = []
  const end = reader.follow((line) => seen.push(line))
  await eventually(() => expect(seen.map(({ text }) => text)).toEqual(['something new']))
  end()
  const [recent = '', later = ''] = readFileSync(join(directory, 'asked'), 'utf8').split('\n')
  expect(recent).toMatch(/^--unit=muster\.service .*--reverse --lines=7 --since=@5$/)
  expect(later).toMatch(/--follow --after-cursor=c2$/)
})

it('the journald reader handles concurrent read requests one at a time', async () => {
  const program = `#!/bin/sh\necho begin >>${directory}/asked; sleep 0.1; echo end >>${directory}/asked\n`
  writeFileSync(join(directory, 'journalctl'), program, { mode: 0o755 })
  const journal = startJournal({
    log: { subscribe: () => () => undefined },
    unit: null,
    program: () => ({ source: 'k3s', file: '', units: ['k3s.service'] }),
    secrets: async () => [],
  })
  const query = { of: 'program', ageMs: null, lines: 7, follow: false } as const
  const { signal } = new AbortController()
  await Promise.all([1, 2, 3].map(() => journal.read(query, signal).next()))
  expect(readFileSync(join(directory, 'asked'), 'utf8')).toBe('begin\nend\n'.repeat(3))
})

it('the journald reader returns no lines if journalctl is missing', async () => {
  rmSync(join(directory, 'journalctl'))
  process.env.PATH = directory
  expect(await journalReader('k3s', ['k3s.service']).recent({ since: null, lines: 7 })).toEqual([])
})

it('the journald reader returns the complete lines so far if journalctl hangs for 15 seconds', async () => {
  const printed = join(directory, 'printed')
  const output = `${entry('c2', 'newest')}\n${entry('c1', 'older')}\n{"__CURSOR":`
  const program = `#!/bin/sh\nprintf %s '${output}'; : >${printed}; exec sleep 1000\n`
  writeFileSync(join(directory, 'journalctl'), program, { mode: 0o755 })
  useFakeClock()
  const reading = journalReader('k3s', ['k3s.service']).recent({ since: null, lines: 7 })
  await eventually(() => readFileSync(printed))

  await vi.advanceTimersByTimeAsync(15_000)
  expect((await reading).map(({ text }) => text)).toEqual(['older', 'newest'])
})
