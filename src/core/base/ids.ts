/** Defines branded types for IDs, hashes and times. The brand shows that a value has been parsed. */

declare const brand: unique symbol
type Brand<T, B extends string> = T & { readonly [brand]: B }

/** A node's libp2p peer ID. The simulator uses short unique strings instead. */
export type NodeId = Brand<string, 'NodeId'>
/** A SHA-256 hash in lower-case hexadecimal. */
export type Digest = Brand<string, 'Digest'>
/** A monotonic clock reading. Readings are comparable only within one daemon process. */
export type Millis = Brand<number, 'Millis'>
/** The number of a bootstrap round (Paxos) or an election (Raft). It is 0 before the first one. */
export type Term = Brand<number, 'Term'>

/** The highest valid term. No cluster reaches it, and a JavaScript number still represents it exactly. */
export const MAX_TERM = 2 ** 48

export const nodeId = (text: string): NodeId => text as NodeId
export const digest = (text: string): Digest => text as Digest
export const millis = (value: number): Millis => value as Millis
export const term = (value: number): Term => value as Term

/** Shortens a cluster generation ID for heartbeats, which make up most of an idle cluster's traffic. */
export const generationTag = (generationId: Digest): string => generationId.slice(0, 8)

/** Compares strings by code unit, so that the order does not depend on the locale. */
export function compareText(a: string, b: string): number {
  if (a < b) return -1
  return a > b ? 1 : 0
}

export function assertNever(value: never): never {
  throw new Error(`unhandled case: ${JSON.stringify(value)}`)
}
