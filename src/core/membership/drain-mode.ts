import * as z from 'zod'

/**
 * How an API request treats the drain of a departing machine. `wait`, the default, waits for up to a minute, and then
 * carries out the command. `poll` answers with `draining` until the drain has ended. `skip` evicts no pods.
 */
export const drainModeSchema = z.enum(['wait', 'poll', 'skip'])
export type DrainMode = z.infer<typeof drainModeSchema>
