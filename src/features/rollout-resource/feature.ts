/** Starts and reports OS upgrades through a Kubernetes custom resource. */

import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { pastUpgrades } from '../../host/os/failed-images.ts'
import { startRolloutController } from './controller.ts'

export function rolloutResourceFeature(context: FeatureContext): Feature {
  const { history, order, image, imageWarnings } = context.view
  if (!context.config.os.kubernetes) return {}
  const failedImages = async () => (await pastUpgrades(context.driver, context.ask)).failed
  return startRolloutController({
    ...context,
    history,
    submitCommand: order,
    image,
    imageWarnings,
    failedImages,
  })
}
