/** Streams the daemon's log to API clients. Lines are dropped for a slow client, so that the daemon never blocks. */
import { Readable } from 'node:stream'
import type { LogEvent } from '../base/log/log.ts'
import type { DaemonParts } from './view.ts'

const QUEUE_MAX = 256

/** Returns log events as JSON lines. The first event, `events.opened`, confirms that the subscription is active. */
export function logStream(view: Pick<DaemonParts, 'subscribe'>): Readable {
  let unsubscribe: () => void = () => undefined
  let missed = 0
  const stream = new Readable({
    objectMode: true,
    highWaterMark: QUEUE_MAX,
    read: () => undefined,
    destroy(error, done) {
      unsubscribe()
      done(error)
    },
  })
  const put = (event: LogEvent): boolean => stream.push(Buffer.from(`${JSON.stringify(event)}\n`))

  const own = (event: string, fields: LogEvent['fields']): boolean =>
    put({ at: new Date().toISOString(), level: 'info', event, fields })

  own('events.opened', {})
  unsubscribe = view.subscribe((event) => {
    if (stream.readableLength >= QUEUE_MAX) {
      missed += 1
      return
    }
    if (missed > 0) own('events.missed', { count: missed })
    missed = 0
    put(event)
  })
  return stream
}
