/** Streams the daemon's log to API clients. Lines are dropped for a slow client, so that the daemon never blocks. */
import { Readable } from 'node:stream'
import type { LogEvent } from '../base/log/log.ts'
import type { DaemonParts } from './view.ts'

const QUEUED_EVENTS_MAX = 256

/** Returns log events as JSON lines. The first event, `events.opened`, confirms that the subscription is active. */
export function logStream(view: Pick<DaemonParts, 'subscribe'>): Readable {
  let unsubscribe: () => void = () => undefined
  let droppedCount = 0
  const stream = new Readable({
    objectMode: true,
    highWaterMark: QUEUED_EVENTS_MAX,
    read: () => undefined,
    destroy(error, done) {
      unsubscribe()
      done(error)
    },
  })
  const pushEvent = (event: LogEvent): boolean => stream.push(Buffer.from(`${JSON.stringify(event)}\n`))

  const pushStreamEvent = (event: string, fields: LogEvent['fields']): boolean =>
    pushEvent({ at: new Date().toISOString(), level: 'info', event, fields })

  pushStreamEvent('events.opened', {})
  unsubscribe = view.subscribe((event) => {
    if (stream.readableLength >= QUEUED_EVENTS_MAX) {
      droppedCount += 1
      return
    }

    if (droppedCount > 0) pushStreamEvent('events.missed', { count: droppedCount })
    droppedCount = 0
    pushEvent(event)
  })
  return stream
}
