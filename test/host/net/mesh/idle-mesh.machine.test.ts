import { expect, it, onTestFinished, vi } from 'vitest'
import * as sharedTimer from '../../../../src/host/base/shared-timer.ts'
import { startMesh } from '../../../../src/host/net/mesh/mesh.ts'
import { wireguardKeys } from '../../../../src/host/state/identity/wireguard-keys.ts'
import { eventually } from '../../../eventually.ts'

it('the mesh sleeps while the machine has no cluster', async () => {
  const sleep = vi.spyOn(sharedTimer, 'coalescedSleep')
  const mesh = startMesh({
    interfaceName: 'fake0',
    listenPort: 51_871,
    privateKey: wireguardKeys(new Uint8Array(32).fill(1)).privateKey,
    isClusterInternal: () => false,
    services: () => [],
    podsBypassMesh: () => false,
    onObservedState: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })
  onTestFinished(() => mesh.stop(true))

  await eventually(() => expect(sleep).toHaveBeenCalled())
  expect(sleep.mock.calls[0]?.[0]).toBeGreaterThanOrEqual(1_000)
})
