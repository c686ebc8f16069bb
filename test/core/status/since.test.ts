import { expect, it } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { conditionStartTime, recordConditions, type SinceClock } from '../../../src/core/status/since.ts'

const CODE = 'mesh.range-overlap'
const LATER = millis(100)

const see = (clock: SinceClock, observer: 'core' | 'host', at: number, ...keys: string[]) =>
  recordConditions(clock, observer, new Set(keys), () => millis(at))

it('a problem in the status keeps its start time as long as at least one daemon component still reports the problem', () => {
  const clock: SinceClock = new Map()
  see(clock, 'host', 1, CODE)
  expect(see(clock, 'core', 2)).toEqual({ appeared: [], gone: [] })
  expect(see(clock, 'core', 3, CODE)).toEqual({ appeared: [CODE], gone: [] })
  see(clock, 'host', 4)
  expect(see(clock, 'core', 5, CODE)).toEqual({ appeared: [], gone: [] })
  expect(conditionStartTime(clock, CODE, LATER)).toBe(1)
})

it('a status problem gets a new `since` timestamp if the problem is resolved and later reappears', () => {
  const clock: SinceClock = new Map()
  see(clock, 'core', 1, CODE)
  expect(see(clock, 'core', 2)).toEqual({ appeared: [], gone: [CODE] })
  expect(clock.size).toBe(0)
  see(clock, 'host', 3, CODE)
  expect(conditionStartTime(clock, CODE, LATER)).toBe(3)
})
