/** What servers ask of other machines about volumes. A call may take hours, and ends when either side falls silent. */
import { isAbsolute, resolve } from 'node:path'
import type { Stream } from '@libp2p/interface'
import * as z from 'zod'
import { nodeId } from '../../core/base/ids.ts'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import { asError } from '../../host/base/as-error.ts'
import type { Streams } from '../../host/net/p2p/streams/streams.ts'
import { closedByPeer, jsonCodec, TypedStream } from '../../host/net/p2p/streams/typed-stream.ts'
import { backupsSchema } from './core/listing.ts'
import { methodSchema } from './core/policy.ts'
import { claimSchema, type Machine, reasonSchema, savedSchema } from './core/record.ts'
import { snapshotIdSchema, snapshotSchema } from './core/snapshots.ts'
import { errorOf, VolumeError } from './errors.ts'

const PROTOCOL = '/muster/volumes/1'
const STREAMS_MAX = 64
const CODEC = jsonCodec({ frameBytesMax: 2 * 1024 ** 2 })
const BEAT_MS = 5_000
const SILENCE_MS = 45_000

const ofPath = z.object({
  path: z
    .string()
    .max(4_096)
    .refine((path) => isAbsolute(path) && resolve(path) !== '/'),
})
const repository = z.object({ address: z.string().startsWith('rest:http://'), password: z.string() })
const asideSchema = z.string().max(4_200).nullable()

const CALLS = {
  /** `unknown`: there is a directory, but muster has neither saved nor restored it on this disk. */
  look: { asks: ofPath, gives: z.enum(['missing', 'unknown', 'known']) },
  save: {
    asks: ofPath.extend({
      repository,
      method: methodSchema,
      about: snapshotSchema.pick({ at: true, machine: true, volume: true, cluster: true }),
      isUrgent: z.boolean(),
    }),
    gives: savedSchema,
  },
  /** Removes what an earlier restore left, and checks that one of this size can work. */
  clear: { asks: ofPath.extend({ bytes: z.number() }), gives: z.null() },
  /** Restores a snapshot beside the volume. */
  fetch: {
    asks: ofPath.extend({ repository, snapshot: snapshotIdSchema, order: z.uuid() }),
    gives: z.null(),
  },
  /** Puts that in the volume's place. It can be repeated. Both calls say where the former data went. */
  swap: { asks: ofPath.extend({ order: z.uuid() }), gives: asideSchema },
  retire: { asks: ofPath, gives: asideSchema },
  /** These two go to servers. */
  backups: { asks: z.object({ claim: claimSchema }), gives: backupsSchema },
  wake: { asks: z.null(), gives: z.null() },
}
type Name = keyof typeof CALLS
export type Asks<N extends Name> = DeepReadonly<z.infer<(typeof CALLS)[N]['asks']>>
export type Gives<N extends Name> = DeepReadonly<z.infer<(typeof CALLS)[N]['gives']>>
export type CallHandlers = {
  readonly [N in Name]: (asked: Asks<N>, signal: AbortSignal) => Promise<Gives<N>>
}
export type Call = <N extends Name>(
  to: Machine,
  name: N,
  asked: Asks<N>,
  signal: AbortSignal,
) => Promise<Gives<N>>

const questionSchema = z.object({ name: z.enum(Object.keys(CALLS) as Name[]), asked: z.unknown() })
const replySchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('working') }),
  z.object({ kind: z.literal('done'), given: z.unknown() }),
  reasonSchema.extend({ kind: z.literal('failed') }),
])
type Question = z.infer<typeof questionSchema>
type Reply = Exclude<z.infer<typeof replySchema>, { kind: 'working' }>

/** The machine may or may not have done what it was asked. */
export class Unanswered extends VolumeError {
  override readonly name = 'Unanswered'

  constructor(machine: string) {
    super(`${machine} does not answer`, '`muster status` shows whether it is alive')
  }
}

export class Calls {
  readonly #self: string
  readonly #handlers: CallHandlers
  #streams: Streams | null = null

  constructor(self: string, handlers: CallHandlers) {
    this.#self = self
    this.#handlers = handlers
  }

  async join(streams: Streams, isServer: (id: string) => boolean): Promise<void> {
    this.#streams = streams
    await streams.handle(PROTOCOL, STREAMS_MAX, (from, stream) => {
      if (isServer(from)) this.#serve(stream).catch((error: unknown) => stream.abort(asError(error)))
      else stream.abort(new Error('only servers may ask'))
    })
  }

  readonly call: Call = async (to, name, asked, signal) => {
    const question = { name, asked }
    const reply = await (to.id === this.#self
      ? this.#answer(question, signal)
      : this.#ask(to, question, signal))
    signal.throwIfAborted()
    if (reply.kind === 'failed') throw new VolumeError(`on ${to.name}, ${reply.message}`, reply.hint)
    return CALLS[name].gives.parse(reply.given) as Gives<typeof name>
  }

  async #answer({ name, asked }: Question, signal: AbortSignal): Promise<Reply> {
    try {
      // The schema of this name gives what the handler of this name takes.
      return {
        kind: 'done',
        given: await this.#handlers[name](CALLS[name].asks.parse(asked) as never, signal),
      }
    } catch (error) {
      return { kind: 'failed', ...errorOf(error) }
    }
  }

  async #serve(stream: Stream): Promise<void> {
    const conversation = new TypedStream(stream, CODEC)
    const left = new AbortController()
    const leave = (): void => left.abort(new Error('the server no longer waits'))
    stream.addEventListener('close', leave)
    const question = await conversation.receive(questionSchema, AbortSignal.timeout(SILENCE_MS))
    const beats = setInterval(() => conversation.send({ kind: 'working' }).catch(leave), BEAT_MS)
    const reply = await this.#answer(question, left.signal)
    clearInterval(beats)
    await conversation.send(reply)
    await closedByPeer(stream, SILENCE_MS)
  }

  async #ask(to: Machine, question: Question, signal: AbortSignal): Promise<Reply> {
    if (this.#streams === null) throw new Unanswered(to.name)
    const silence = new AbortController()
    const timer = setTimeout(() => silence.abort(), SILENCE_MS)
    const ended = AbortSignal.any([signal, silence.signal])
    let stream: Stream | null = null
    try {
      stream = await this.#streams.open(nodeId(to.id), PROTOCOL, STREAMS_MAX, ended)
      const conversation = new TypedStream(stream, CODEC)
      await conversation.send(question)
      for (;;) {
        const reply = await conversation.receive(replySchema, ended)
        if (reply.kind !== 'working') return reply
        timer.refresh()
      }
    } catch (error) {
      signal.throwIfAborted()
      throw asError(error).name === 'UnsupportedProtocolError'
        ? new VolumeError(
            `${to.name} runs a muster that has no backups of volumes`,
            `update muster on ${to.name}`,
          )
        : new Unanswered(to.name)
    } finally {
      clearTimeout(timer)
      stream?.abort(new Error('the call is over'))
    }
  }
}
