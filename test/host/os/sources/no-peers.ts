import { join } from 'node:path'
import type { ClusterImages } from '../../../../src/core/os/conversions.ts'
import { Conversions } from '../../../../src/host/os/sources/conversions.ts'
import type { ImagePeers } from '../../../../src/host/os/sources/image-peers.ts'
import { testDirectory } from '../../../directories.ts'

export const NO_IMAGES: ClusterImages = { target: null, localArchitecture: 'amd64', booted: [], failed: [] }

/** The view of a machine that is alone, and has never been upgraded. */
export const NO_PEERS: ImagePeers = {
  conversions: async () => [],
  images: async () => NO_IMAGES,
  fetch: async () => null,
}

export const noConversions = (): Conversions =>
  new Conversions(join(testDirectory(), 'conversions.json'), NO_PEERS)
