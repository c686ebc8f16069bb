import { expect, test } from 'vitest'
import { openAlertIds } from '../../../src/features/alerts/core/open-alerts.ts'

test('a new webhook receives the halt alert of every rollout that is still halted', () => {
  const events = ['resumed', 'settings', 'command'].map((id) => ({ id, event: 'rollout.halted' }))
  const halted = { state: 'halted' }
  const status = { rollout: halted, beside: null, otherRollouts: [halted, { state: 'running' }] }
  const ids = openAlertIds(events as never, { standing: [] } as never, [], status as never)
  expect(ids).toEqual(['command', 'settings'])
})
