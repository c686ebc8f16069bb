import { expect, test } from 'vitest'
import { HALTED_HINTS } from '../../../src/core/status/cluster-events.ts'
import { openAlertIds } from '../../../src/features/alerts/core/open-alerts.ts'

const halt = (id: string, kind: keyof typeof HALTED_HINTS) => ({
  id,
  event: 'rollout.halted',
  hint: HALTED_HINTS[kind],
})

test('a new webhook receives the newest halt alert of every rollout that is still halted', () => {
  const events = [
    halt('settings', 'distribution'),
    halt('resumed command', 'command'),
    halt('command', 'command'),
    halt('resumed image', 'os'),
  ]
  const status = {
    rollout: { kind: 'distribution', state: 'halted' },
    beside: { kind: 'os', state: 'running' },
    otherRollouts: [{ kind: 'os', command: 'reboot', state: 'halted' }],
  }
  const ids = openAlertIds(events as never, { standing: [] } as never, [], status as never)
  expect(ids).toEqual(['settings', 'command'])
})
