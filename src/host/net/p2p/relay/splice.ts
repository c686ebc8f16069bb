/** Pipes two streams into each other on a relay, with backpressure and within the relay's budget. */
import type { Stream } from '@libp2p/interface'
import { asError } from '../../../base/as-error.ts'
import { waitUntilWritable } from '../streams/backpressure.ts'
import type { RelayShare } from './relay-budget.ts'

const STALL_TIMEOUT_MS = 30_000

export function closeTogether(first: Stream, second: Stream): void {
  const propagateAbort = (source: Stream, destination: Stream): void =>
    source.addEventListener('close', ({ error }) => {
      if (error !== undefined) destination.abort(error)
    })

  propagateAbort(first, second)
  propagateAbort(second, first)
}

/** Pipes two streams into each other. Call {@link closeTogether} first, so that an error on one also ends the other. */
export function splice(first: Stream, second: Stream, share: RelayShare): void {
  forward(first, second, share)
  forward(second, first, share)
}

function forward(source: Stream, destination: Stream, share: RelayShare): void {
  const fail = (error: unknown): void => destination.abort(asError(error))

  const resumeWhenReady = async (isWithinBudget: boolean): Promise<void> => {
    await waitUntilWritable(destination, STALL_TIMEOUT_MS)
    if (!isWithinBudget) await share.waitForBudget()
    if (source.readStatus === 'paused') source.resume()
  }

  source.addEventListener('message', ({ data }) => {
    try {
      const bytes = data.byteLength
      const cpuBefore = process.threadCpuUsage()
      const canSendMore = destination.send(data)
      const { user, system } = process.threadCpuUsage(cpuBefore)
      const isWithinBudget = share.chargeData(bytes, (user + system) / 1_000)
      if (canSendMore && isWithinBudget) return

      if (source.readStatus === 'readable') source.pause()
      resumeWhenReady(isWithinBudget).catch(fail)
    } catch (error) {
      fail(error)
    }
  })
  source.addEventListener('end', () => {
    if (destination.status === 'open') destination.close().catch(fail)
  })
}
