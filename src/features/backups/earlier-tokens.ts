/** Keeps the network tokens from before rotations, so that the backups of that time open without the user's help. */
import { join } from 'node:path'
import * as z from 'zod'
import { encodeToken, parseToken, type Token } from '../../core/base/token.ts'
import { makeDirectoryDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'

/** More rotations than the default retention has backups. */
const TOKENS_MAX = 32

/** The tokens, newest first. */
const fileSchema = z.object({ version: z.literal(1), tokens: z.array(z.string().max(1_024)).max(TOKENS_MAX) })

export class EarlierTokens {
  readonly #directory: string
  readonly #path: string
  readonly #writes = new SerialQueue()
  #stored: readonly string[]

  constructor(directory: string) {
    this.#directory = directory
    this.#path = join(directory, 'tokens.json')
    this.#stored = readJsonFile(this.#path, fileSchema)?.tokens ?? []
  }

  list(): Token[] {
    return this.#stored.flatMap((text) => {
      try {
        return [parseToken(text)]
      } catch {
        return []
      }
    })
  }

  /** Stores the tokens that the file lacks. The newest token belongs there too, because a rotation may replace it. */
  remember(tokens: readonly (Token | null)[]): Promise<void> {
    return this.#writes.run(async () => {
      const known = [...new Set(tokens.flatMap((token) => (token === null ? [] : encodeToken(token))))]
      if (known.every((token) => this.#stored.includes(token))) return

      const merged = [...new Set([...known, ...this.#stored])].slice(0, TOKENS_MAX)
      await makeDirectoryDurably(this.#directory)
      await writeDurably(this.#path, JSON.stringify({ version: 1, tokens: merged }))
      this.#stored = merged
    })
  }
}
