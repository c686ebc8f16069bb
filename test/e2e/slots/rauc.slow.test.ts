import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll } from 'vitest'
import { slotContract } from '../../host/os/slot-engine.ts'
import { makeBundles, RaucMachine } from './rauc-machine.ts'

const bundles = mkdtempSync(join(tmpdir(), 'muster-bundles-'))
beforeAll(() => makeBundles(bundles))
afterAll(() => rmSync(bundles, { recursive: true, force: true }))

slotContract({ name: 'RAUC itself', death: 'died', machine: () => RaucMachine.start(bundles) })
