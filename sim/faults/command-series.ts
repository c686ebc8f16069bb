/** A script sends many commands, several at a time, which fills the plan's list of recent commands. */
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface CommandSeries {
  readonly kind: 'command-series'
  readonly rounds: number
  readonly atOnce: number
  readonly everyMs: number
}

export const commandSeries: FaultType<CommandSeries> = {
  inject: ({ world, later }, { machine, rounds, atOnce, everyMs }) => {
    const send = (): void =>
      commandOnServer(world, machine, ({ settings }) => ({
        verb: 'config',
        settings: { admission: settings.admission },
        acceptDowntime: false,
      }))
    for (let round = 0; round < rounds; round++) for (let i = 0; i < atOnce; i++) later(round * everyMs, send)
  },
}
