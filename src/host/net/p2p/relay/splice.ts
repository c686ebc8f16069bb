/** Pipes two streams into each other on a relay, with backpressure and within the relay's budget. */
import type { Stream } from '@libp2p/interface'
import { asError } from '../../../base/as-error.ts'
import { drained } from '../streams/backpressure.ts'
import type { RelayShare } from './relay-budget.ts'

const STALL_MS = 30_000

export function closeTogether(one: Stream, other: Stream): void {
  const follow = (from: Stream, to: Stream): void =>
    from.addEventListener('close', ({ error }) => {
      if (error !== undefined) to.abort(error)
    })

  follow(one, other)
  follow(other, one)
}

/** Pipes two streams into each other. Call {@link closeTogether} first, so that an error on one also ends the other. */
export function splice(one: Stream, other: Stream, share: RelayShare): void {
  forward(one, other, share)
  forward(other, one, share)
}

function forward(from: Stream, to: Stream, share: RelayShare): void {
  const fail = (error: unknown): void => to.abort(asError(error))

  const wait = async (mayGoOn: boolean): Promise<void> => {
    await drained(to, STALL_MS)
    if (!mayGoOn) await share.waitForBudget()
    if (from.readStatus === 'paused') from.resume()
  }

  from.addEventListener('message', ({ data }) => {
    try {
      const bytes = data.byteLength
      const before = process.threadCpuUsage()
      const isTaken = to.send(data)
      const { user, system } = process.threadCpuUsage(before)
      const mayGoOn = share.passed(bytes, (user + system) / 1_000)
      if (isTaken && mayGoOn) return
      if (from.readStatus === 'readable') from.pause()
      wait(mayGoOn).catch(fail)
    } catch (error) {
      fail(error)
    }
  })
  from.addEventListener('end', () => {
    if (to.status === 'open') to.close().catch(fail)
  })
}
