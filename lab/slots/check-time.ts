/** The time that the serving checks add to a machine's reboot, read from the log of its daemon. */
import * as z from 'zod'
import { OS_HEALTHY_AFTER_MS } from '../../src/core/base/timing.ts'
import type { LabHost } from '../machines/host.ts'

const lineSchema = z.object({ at: z.string().transform(Date.parse), tookMs: z.number().default(0) })

/**
 * Returns the seconds that the serving checks added to the machine's last reboot. This is the duration of the baseline
 * checks, plus any time that the checks after the boot took beyond `OS_HEALTHY_AFTER_MS`.
 */
export function secondsAddedByChecks(host: LabHost): number {
  const lines = host.log().split('\n')
  const boot = lines.findLastIndex((line) => line.includes('"event":"daemon.started"'))
  const [before, after] = [lines.slice(0, boot).reverse(), lines.slice(boot)]
  const first = (part: readonly string[], event: string): z.infer<typeof lineSchema> => {
    const line = part.find((each) => each.includes(`"event":"${event}"`))
    if (line === undefined) throw new Error(`the log of ${host.name} has no event ${event}`)
    return lineSchema.parse(JSON.parse(line))
  }
  const lateMs = first(after, 'serving.passed').at - first(after, 'k3s.ready').at - OS_HEALTHY_AFTER_MS
  return (first(before, 'serving.baseline').tookMs + Math.max(0, lateMs)) / 1_000
}
