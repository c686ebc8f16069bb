/** The time that the serving checks add to a machine's reboot, read from the log of its daemon. */
import * as z from 'zod'
import { OS_STEADY_MS } from '../../src/core/base/timing.ts'
import type { LabHost } from '../machines/host.ts'

const lineSchema = z.object({ at: z.string().transform(Date.parse), tookMs: z.number().default(0) })

/**
 * For the machine's last rollout step: the duration of the baseline, plus the time by which the checks outlasted the
 * period for which a ready machine has to stay healthy anyway.
 */
export function secondsAddedByChecks(host: LabHost): number {
  const lines = host.log().split('\n')
  const last = (event: string): z.infer<typeof lineSchema> => {
    const line = lines.findLast((each) => each.includes(`"event":"${event}"`))
    if (line === undefined) throw new Error(`the log of ${host.name} has no event ${event}`)
    return lineSchema.parse(JSON.parse(line))
  }
  const lateMs = last('serving.passed').at - last('k3s.ready').at - OS_STEADY_MS
  return (last('serving.baseline').tookMs + Math.max(0, lateMs)) / 1_000
}
