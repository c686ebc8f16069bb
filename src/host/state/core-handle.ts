/** The core for other parts. They exist first, and their events are queued. */

import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Event } from '../../core/events.ts'
import type { CoreDriver } from './core-driver.ts'

export class CoreHandle {
  readonly #first: ClusterSettings
  readonly #kept: Event[] = []
  #driver: CoreDriver | null = null

  constructor(first: ClusterSettings) {
    this.#first = first
  }

  readonly report = (event: Event): void => {
    if (this.#driver === null) this.#kept.push(event)
    else this.#driver.handle(event)
  }

  start(driver: CoreDriver): void {
    this.#driver = driver
    for (const event of this.#kept.splice(0)) driver.handle(event)
  }

  get driver(): CoreDriver {
    if (this.#driver === null) throw new Error('the core was asked before it began')
    return this.#driver
  }

  planned(): ReturnType<CoreDriver['settings']> {
    return this.#driver?.settings() ?? null
  }

  settings(): ClusterSettings {
    return this.planned()?.settings ?? this.#first
  }
}
