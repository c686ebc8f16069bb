/**
 * How k3s exits when a component fails: since November 2025 it stops the other components first, and exits
 * with 0.
 */
import { isSince } from '../kubernetes/build-info.ts'
import { Fatal } from '../kubernetes/log.ts'

export const exitsGracefully = isSince({ 31: 14, 32: 10, 33: 6, 34: 2 })

export class GracefulExit extends Error {
  override readonly name = 'GracefulExit'
}

export const failed = (why: string): Error => (exitsGracefully ? new GracefulExit(why) : new Fatal(why))
