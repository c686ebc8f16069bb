/** Branded types: a value of such a type has been parsed. */

declare const brand: unique symbol
type Brand<T, B extends string> = T & { readonly [brand]: B }

/** libp2p peer ID; in the simulator any short unique string. */
export type NodeId = Brand<string, 'NodeId'>
/** Lower-case hexadecimal SHA-256. */
export type Digest = Brand<string, 'Digest'>
/** Monotonic clock; comparable only within one run of one node. */
export type Millis = Brand<number, 'Millis'>
/** Of a founding round or an election; 0: none yet. */
export type Term = Brand<number, 'Term'>

/** Far beyond use, and exact. */
export const MAX_TERM = 2 ** 48

export const nodeId = (text: string): NodeId => text as NodeId
export const digest = (text: string): Digest => text as Digest
export const millis = (value: number): Millis => value as Millis
export const term = (value: number): Term => value as Term

/** For heartbeats, most of an idle network's traffic. */
export const generationTag = (era: Digest): string => era.slice(0, 8)

/** By code unit, never by locale. */
export function compareText(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

export function assertNever(value: never): never {
  throw new Error(`unhandled case: ${JSON.stringify(value)}`)
}
