/**
 * Defines the protocol by which peers report packet loss between them and, before the cluster forms, their preflight
 * problems. Unknown fields from newer releases are ignored.
 */
import type { Stream } from '@libp2p/interface'
import * as z from 'zod'
import { readLimited } from '../../base/read-limited.ts'

export const NEIGHBOUR_PROTOCOL = '/muster/neighbour/1'
export const NEIGHBOUR_STREAMS_MAX = 2
const REPORT_BYTES_MAX = 16 * 1024

/** The network paths that are probed: WireGuard's UDP port, and traffic inside the mesh tunnel. */
export const NEIGHBOUR_PATHS = ['udp', 'mesh'] as const
export type NeighbourPath = (typeof NEIGHBOUR_PATHS)[number]

const reportSchema = z.object({
  name: z.string().regex(/^[A-Za-z0-9_.-]{1,64}$/),
  /** The sending machine's wall-clock time in Unix milliseconds, which the recipient uses to detect clock skew. */
  now: z.number().int().min(0),
  /**
   * The sender's WireGuard UDP port, which the recipient probes to detect a firewall. Null once WireGuard has bound the
   * port, because the probe relies on the "port unreachable" reply of a closed port.
   */
  idlePort: z.number().int().min(1).max(65_535).nullable(),
  /** The network paths (`udp`, `mesh`) on which the sender's probes do not reach the recipient. */
  lost: z.array(z.string().max(16)).max(8),
  problems: z
    .array(
      z.object({
        code: z.string().regex(/^[a-z0-9.-]{1,64}$/),
        message: z.string().max(512),
        hint: z.string().max(512),
      }),
    )
    .max(8),
})
export type NeighbourReport = z.infer<typeof reportSchema>

export async function sendReport(stream: Stream, report: NeighbourReport): Promise<void> {
  stream.send(Buffer.from(JSON.stringify(report)))
  await stream.close()
}

export async function readReport(
  stream: AsyncIterable<{ readonly byteLength: number; subarray(): Uint8Array }>,
): Promise<NeighbourReport> {
  const bytes = await readLimited(stream, REPORT_BYTES_MAX)
  if (bytes === null) throw new RangeError(`more than ${REPORT_BYTES_MAX} bytes`)
  return reportSchema.parse(JSON.parse(bytes.toString('utf8')))
}
