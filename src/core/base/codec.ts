/**
 * Encodes everything that is hashed, signed, stored or sent as DAG-CBOR, which has one encoding per value. Also has
 * helpers that compare, sort and format such values.
 */
import { decode as decodeCbor, encode as encodeCbor } from '@ipld/dag-cbor'
import type { Crypto, Statement } from './crypto.ts'
import { compareText, type Digest } from './ids.ts'

/** @throws if the value contains `undefined` */
export const encode = (value: unknown): Uint8Array => encodeCbor(value)

export const decode = (bytes: Uint8Array): unknown => decodeCbor(bytes)

/** Builds the data to sign or hash. The label keeps a signature from being valid for another purpose. */
export const statement = (label: string, ...parts: readonly unknown[]): Statement => ({ label, parts })

export const toSignedBytes = (data: Statement | Uint8Array): Uint8Array =>
  data instanceof Uint8Array ? data : encode([`muster ${data.label}`, ...data.parts])

export const computeHash = (crypto: Crypto, label: string, value: unknown): Digest =>
  crypto.hash(statement(label, value))

export function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i])
}

export const sameItems = <T>(a: readonly T[], b: readonly T[]): boolean =>
  a.length === b.length && a.every((item, i) => item === b[i])

/** Serialises a value for equality checks. This is cheaper than encoding it as CBOR. */
export const toComparableText = (value: unknown): string => JSON.stringify(value, bytesAsText)

const bytesAsText = (_key: string, value: unknown): unknown =>
  value instanceof Uint8Array ? [...value].join() : value

export function sortedBy<T>(items: Iterable<T>, key: (item: T) => string): T[] {
  return [...items].sort((a, b) => compareText(key(a), key(b)))
}
