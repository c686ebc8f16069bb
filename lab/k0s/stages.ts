/** The startup stages of the fake k0s, in order. */
import { StartStages } from '../kubernetes/stages.ts'

export type K0sStage =
  // The stages that only controllers have.
  | 'start'
  | 'authority'
  | 'member-added'
  | 'etcd-started'
  | 'voter'
  | 'api-ready'
  // Both controllers and workers have this stage.
  | 'node-registered'

export type K0sStages = StartStages<K0sStage>

export const k0sStages = (data: string): K0sStages => new StartStages(data, process.env.K0S_FAKE)
