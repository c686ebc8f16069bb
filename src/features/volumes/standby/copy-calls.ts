/** Defines the RPCs and the files with which a volume's machine sends a pass to its standby. */
import { createHash } from 'node:crypto'
import * as z from 'zod'
import type { DeepReadonly } from '../../../core/base/inferred.ts'
import { jsonCodec } from '../../../host/net/p2p/streams/typed-stream.ts'
import { type DedicatedCall, handleDedicated, type PeerCallHandler } from '../../../host/net/rpc/call.ts'
import { isUnsupportedCall } from '../../../host/net/rpc/dedicated.ts'
import type { PeerClient } from '../../../host/net/rpc/peers.ts'
import { NoResponseError, OlderReleaseError, volumePathSchema } from '../calls.ts'
import { type Machine, reasonSchema } from '../core/record.ts'
import { ancestrySchema } from '../core/standby-copies.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { ENTRIES_PER_SLICE, type Entry, forEachInSlices } from '../machine/tree.ts'

/** The names in a pass: the directory that holds the volume's changed files, and two files that describe the rest. */
export const PASS_FILES = { files: 'of', changes: 'changes.json', blocks: 'blocks' } as const
/** The maximum number of files of which a pass has only the changed blocks. Further files are sent whole. */
export const PATCHED_FILES_MAX = 5_000

const isName = (name: string): boolean => name !== '.' && name !== '..' && /^[^/\0]+$/.test(name)
/** A path inside a volume, in Latin-1. Other characters are refused, because encoding could turn them into a slash. */
const innerPathSchema = z
  .string()
  .max(4_096)
  .refine((path) => !/[\u0100-\uffff]/.test(path) && path.split('/').every(isName))
const bytesSchema = z.int().nonnegative()

export const changesSchema = z.object({
  removed: z.array(innerPathSchema),
  /** For each patched file, the start and end of its changed ranges. The file `blocks` has their data, in this order. */
  patched: z.array(z.tuple([innerPathSchema, z.array(z.tuple([bytesSchema, bytesSchema]))])),
})
export type Changes = DeepReadonly<z.infer<typeof changesSchema>>

/** Identifies a pass. A sender numbers its passes, and starts a new series with a full pass. */
export const passIdSchema = z.object({ series: z.uuid(), number: z.int().nonnegative() })
export type PassId = Readonly<z.infer<typeof passIdSchema>>

const pairingSchema = z.string().min(1).max(256)
const receiveSchema = z.object({
  pairing: pairingSchema,
  path: volumePathSchema,
  /** The name of the volume's directory in `of`. */
  name: z.string().max(255).refine(isName),
  pass: passIdSchema,
  /** The pass has all changes since the pass with this number. Null for a full pass. */
  since: z.int().nonnegative().nullable(),
  /** Whether the sender's disk shows that it has sent a pass of this pairing before. */
  hasSentBefore: z.boolean(),
  /** The ancestry of the sender's directory. Its last entry is the source of this pass. */
  ancestry: ancestrySchema.min(1).optional(),
  /** The disk space that the pass needs. */
  bytes: bytesSchema,
  /** The paths and sizes of the patched files. */
  patched: z.array(z.tuple([innerPathSchema, bytesSchema])).max(PATCHED_FILES_MAX),
})
const commitSchema = z.object({
  pairing: pairingSchema,
  /** An unchanged volume names the pass that the standby already has. */
  volumes: z
    .array(z.object({ path: volumePathSchema, pass: passIdSchema, digest: z.hex().max(64) }))
    .min(1)
    .max(256),
})
export type ReceiveRequest = DeepReadonly<z.infer<typeof receiveSchema>>
export type CommitRequest = DeepReadonly<z.infer<typeof commitSchema>>

const receiverSchema = z.object({ port: z.int().min(1).max(65_535), secret: z.hex().max(64) })
export type Receiver = Readonly<z.infer<typeof receiverSchema>>

type Reply<Result> = { readonly result: Result } | { readonly error: z.infer<typeof reasonSchema> }
type CopyCall<Request, Result> = DedicatedCall<Request, Reply<Result>>

const defineCall = <Request, Result>(
  name: string,
  request: z.ZodType<Request>,
  result: z.ZodType<Result>,
): CopyCall<Request, Result> => ({
  protocol: `/muster/standby-copies/${name}/1`,
  codec: jsonCodec({ frameBytesMax: 2 * 1024 ** 2 }),
  request,
  response: z.union([z.object({ error: reasonSchema }), z.object({ result })]),
  streamsMax: 32,
  keepaliveMs: 3_000,
  timeoutMs: 15_000,
})

/** Starts an rsync daemon for one volume's pass. The result is null if the standby needs a full pass instead. */
export const RECEIVE_CALL = defineCall<ReceiveRequest, Receiver | null>(
  'receive',
  receiveSchema,
  receiverSchema.nullable(),
)
/** Commits the passes of all volumes together, or none. The result lists the paths that need a full pass first. */
export const COMMIT_CALL = defineCall<CommitRequest, readonly string[]>(
  'commit',
  commitSchema,
  z.array(volumePathSchema),
)

export const handleCopyCall = <Request, Result>(
  call: CopyCall<Request, Result>,
  run: (request: Request, from: string, signal: AbortSignal) => Promise<Result>,
): PeerCallHandler =>
  handleDedicated(call, (request, signal, from) =>
    run(request, from, signal).then(
      (result) => ({ result }),
      (error: unknown) => ({ error: toErrorReason(error) }),
    ),
  )

export async function sendCopyCall<Request, Result>(
  send: PeerClient['send'],
  to: Machine,
  call: CopyCall<Request, Result>,
  request: Request,
  signal: AbortSignal,
): Promise<Result> {
  const reply = await send(to.id, call, request, signal).catch((error: unknown) => {
    signal.throwIfAborted()
    throw isUnsupportedCall(error) ? new OlderReleaseError(to.name) : new NoResponseError(to.name)
  })
  if ('error' in reply) throw new VolumeError(`on ${to.name}, ${reply.error.message}`, reply.error.hint)
  return reply.result
}

/**
 * Hashes the names, types and sizes of a volume's files, so that the standby can check the result of a pass. The hashed
 * text is the sorted lines `TYPE SIZE PATH`, separated by NUL.
 */
export async function digestTree(tree: Iterable<readonly [path: string, Entry]>): Promise<string> {
  // Grouping the paths by the start of their line gives the same order, and needs no string for each line.
  const groups = new Map<string, string[]>()
  await forEachInSlices(tree, ([path, { type, size }]) => {
    const prefix = `${type} ${type === 'f' ? size : 0} `
    const paths = groups.get(prefix)
    if (paths === undefined) groups.set(prefix, [path])
    else paths.push(path)
  })

  const hash = createHash('sha256')
  let separator = ''
  await forEachInSlices(sortedLines(groups), (line) => {
    hash.update(separator + line)
    separator = '\0'
  })
  return hash.digest('hex')
}

function* sortedLines(groups: ReadonlyMap<string, string[]>): Generator<string> {
  for (const prefix of sortLazily([...groups.keys()])) {
    for (const path of sortLazily(groups.get(prefix) ?? [])) yield prefix + path
  }
}

/** Sorts distinct texts bit by bit as they are read, because one long sort would block the event loop. */
function* sortLazily(texts: string[]): Generator<string> {
  const parts = [texts]
  for (let part = parts.pop(); part !== undefined; part = parts.pop()) {
    if (part.length <= ENTRIES_PER_SLICE) {
      yield* part.sort()
      continue
    }

    // Split the part at the median of a sample, which leaves texts on both sides.
    const step = Math.floor(part.length / 15)
    const pivot = part.filter((_, index) => index % step === 0).sort()[7] ?? ''
    const { before = [], after = [] } = Object.groupBy(part, (text) => (text < pivot ? 'before' : 'after'))
    parts.push(after, before)
  }
}
