/** Spreads the pods and images of apps and add-ons across machines, so that they survive the loss of one machine. */
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import type { Shutdown } from '../shutdown/shutdown.ts'
import { startSpreadingAddOns } from './spread-add-ons.ts'
import { startSpreadingApps } from './spread-apps.ts'

export function placementFeature(
  context: FeatureContext,
  shutdown: Pick<Shutdown, 'suppressesAlerts'>,
  volumes: Pick<Feature, 'standbys'>,
): Feature {
  const isEnabled = (): boolean =>
    (context.settings().failoverAfterMs ?? 0) > 0 && !shutdown.suppressesAlerts('machines')

  const loops = [startSpreadingAddOns(context), startSpreadingApps(context, isEnabled, volumes)]
  return { stop: () => Promise.all(loops.map((loop) => loop.stop())) }
}
