/** Gives access to the core state machine to components that start before it, and queues their events until it runs. */

import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Event } from '../../core/events.ts'
import type { CoreDriver } from './core-driver.ts'

export class CoreHandle {
  readonly #initialSettings: ClusterSettings
  readonly #queuedEvents: Event[] = []
  #driver: CoreDriver | null = null

  constructor(initialSettings: ClusterSettings) {
    this.#initialSettings = initialSettings
  }

  readonly report = (event: Event): void => {
    if (this.#driver === null) this.#queuedEvents.push(event)
    else this.#driver.handle(event)
  }

  start(driver: CoreDriver): void {
    this.#driver = driver
    for (const event of this.#queuedEvents.splice(0)) driver.handle(event)
  }

  get driver(): CoreDriver {
    if (this.#driver === null) throw new Error('the core was used before it was started')
    return this.#driver
  }

  /** Returns the settings in the committed plan, or null before the core has started or has a plan. */
  committedSettings(): ReturnType<CoreDriver['settings']> {
    return this.#driver?.settings() ?? null
  }

  settings(): ClusterSettings {
    return this.committedSettings()?.settings ?? this.#initialSettings
  }
}
