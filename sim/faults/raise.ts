/** An operator raises the format level on a server whose release has that command. */
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export const raise: FaultType<{ readonly kind: 'raise' }> = {
  inject: ({ world: { machines, operator } }, { machine }) =>
    commandOnServer(
      { machines: machines.filter(({ core }) => core.level >= MAX_FORMAT_LEVEL), operator },
      machine,
      () => ({
        verb: 'raise',
        level: MAX_FORMAT_LEVEL,
      }),
    ),
}
