import { expect, it } from 'vitest'
import { parseDuration } from '../../src/cli/terminal/duration.ts'
import { durationText } from '../../src/host/api/status-text.ts'

it.each([
  ['1ms', 1],
  ['90s', 90_000],
  ['1.5s', 1_500],
  ['5m', 300_000],
  ['1h', 3_600_000],
  ['1h30m', 5_400_000],
  ['1.5H', 5_400_000],
  ['30min', 1_800_000],
  ['1d', 86_400_000],
  ['2 days 1h', 176_400_000],
  ['168h', 604_800_000],
])('the CLI parses the duration %s as %i ms', (text, ms) => {
  expect(parseDuration(text)).toBe(ms)
})

it.each([
  ['', 'is empty'],
  ['5', 'has no unit'],
  ['s', 'has no number'],
  ['1M', 'could mean a minute or a month'],
  ['-5s', 'is negative'],
  ['0s', 'is zero'],
  ['8d', 'exceeds one week'],
  ['1h30', 'lacks a unit after the last number'],
  ['169h', 'exceeds one week'],
  ['1e3s', 'uses exponent notation'],
  ['Infinitys', 'has a word in place of a number'],
  ['５s', 'has a non-ASCII digit'],
])('the CLI rejects the duration %j, which %s', (text) => {
  expect(() => parseDuration(text)).toThrow('is not a duration')
})

it.each([
  [-5, '0 s'],
  [0, '0 s'],
  [99, '0 s'],
  [420, '0.4 s'],
  [1_999, '1 s'],
  [119_999, '119 s'],
  [120_000, '2 min'],
  [7_200_000, '2 h'],
  [11_520_000, '3 h 12 min'],
  [172_800_000, '2 days'],
])('the CLI displays a duration of %d ms as "%s"', (ms, text) => {
  expect(durationText(ms)).toBe(text)
})
