/** Decrypts this server's copy of a sealed setting, and encrypts a new value for all servers. */
import { randomBytes } from 'node:crypto'
import type * as z from 'zod'
import { type Digest, digest } from '../../core/base/ids.ts'
import {
  type SealedChange,
  type SealedName,
  sealedContext,
  sealedIdOf,
} from '../../core/plan/sealed-settings.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'

/** One value of a setting, encrypted for one machine. */
export interface SealedCopy {
  readonly id: Digest
  readonly sealed: Uint8Array
}

export type SealingContext = Pick<FeatureContext, 'self'> & {
  readonly driver: Pick<FeatureContext['driver'], 'plan'>
  readonly crypto: Pick<FeatureContext['crypto'], 'seal' | 'open'>
}

export class SealedSetting<Value> {
  readonly name: SealedName
  readonly schema: z.ZodType<Value>
  readonly #context: SealingContext
  #decrypted: { readonly id: Digest; readonly value: Value | null } | null = null

  constructor(name: SealedName, schema: z.ZodType<Value>, context: SealingContext) {
    this.name = name
    this.schema = schema
    this.#context = context
  }

  /** Returns the ID of the cluster's value, or null if the setting is not set. Agents know the ID too. */
  id(): Digest | null {
    const plan = this.#context.driver.plan()
    return plan && sealedIdOf(plan, this.name)
  }

  /** Returns the cluster's value, as the same object until it changes. Null if it is not set, and on agents. */
  value(): Value | null {
    const copy = this.#localCopy()
    if (copy === undefined) this.#decrypted = null
    else if (copy.id !== this.#decrypted?.id) this.#decrypted = { id: copy.id, value: this.open(copy) }
    return this.#decrypted?.value ?? null
  }

  /** Whether this server has a copy that is not a valid value. Only a faulty API client can store such a copy. */
  isUnreadable(): boolean {
    return this.#localCopy() !== undefined && this.value() === null
  }

  /** Builds the change that replaces the cluster's value. A null value removes the setting. */
  changeTo(value: Value | null): SealedChange {
    const { name } = this
    if (value === null) return { name, replaces: this.id(), value: null }

    const id = digest(randomBytes(32).toString('hex'))
    const members = this.#context.driver.plan()?.members ?? []
    const copies = members
      .filter(({ role }) => role === 'server')
      .map(({ id: node, sealKey }) => ({
        node,
        sealed: Buffer.from(this.seal(value, id, sealKey)).toString('hex'),
      }))
    return { name, replaces: this.id(), value: { id, copies } }
  }

  seal(value: Value, id: Digest, sealKey: Uint8Array): Uint8Array {
    const text = Buffer.from(JSON.stringify(value))
    return this.#context.crypto.seal(sealKey, sealedContext(this.name, id), text, randomBytes(32))
  }

  /** Returns null if the copy is for another machine, or is not a valid value. */
  open({ id, sealed }: SealedCopy): Value | null {
    const bytes = this.#context.crypto.open(sealedContext(this.name, id), sealed)
    if (bytes === null) return null
    return this.schema.safeParse(jsonOrNull(Buffer.from(bytes).toString())).data ?? null
  }

  #localCopy(): SealedCopy | undefined {
    const { driver, self } = this.#context
    return driver.plan()?.secrets.find(({ node }) => node === self)?.copies?.[this.name]
  }
}
