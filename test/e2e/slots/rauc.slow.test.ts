import { beforeAll } from 'vitest'
import { useSharedDirectory } from '../../directories.ts'
import { slotContract } from '../../host/os/slot-engine.ts'
import { makeBundles, RaucMachine } from './rauc-machine.ts'

const bundles = useSharedDirectory()
beforeAll(() => makeBundles(bundles))

slotContract({ name: 'RAUC itself', bootFailureReason: 'died', machine: () => RaucMachine.start(bundles) })
