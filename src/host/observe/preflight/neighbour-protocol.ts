/**
 * Machines tell each other what gets lost between them and, before the founding, their problems. Newer
 * releases' fields are ignored.
 */
import type { Stream } from '@libp2p/interface'
import * as z from 'zod'

export const NEIGHBOUR_PROTOCOL = '/muster/neighbour/1'
export const STREAMS_MAX = 2
const WORD_BYTES_MAX = 16 * 1024

/** WireGuard's datagrams, and traffic inside the mesh. */
export const NEIGHBOUR_PATHS = ['udp', 'mesh'] as const
export type NeighbourPath = (typeof NEIGHBOUR_PATHS)[number]

const wordSchema = z.object({
  name: z.string().regex(/^[A-Za-z0-9_.-]{1,64}$/),
  /** Milliseconds since 1970. */
  now: z.number().int().min(0),
  /** The mesh's UDP port before WireGuard listens; null from then on. */
  idlePort: z.number().int().min(1).max(65_535).nullable(),
  /** Paths on which the sender's data gets lost. */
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
export type NeighbourReport = z.infer<typeof wordSchema>

export async function sendReport(stream: Stream, word: NeighbourReport): Promise<void> {
  stream.send(Buffer.from(JSON.stringify(word)))
  await stream.close()
}

export async function readReport(
  stream: AsyncIterable<{ readonly byteLength: number; subarray(): Uint8Array }>,
): Promise<NeighbourReport> {
  const parts: Uint8Array[] = []
  let length = 0
  for await (const part of stream) {
    length += part.byteLength
    if (length > WORD_BYTES_MAX) throw new RangeError(`more than ${WORD_BYTES_MAX} bytes`)
    parts.push(part.subarray())
  }
  return wordSchema.parse(JSON.parse(Buffer.concat(parts).toString('utf8')))
}
