/** The violations that the fleet simulation looks for. */
export const VIOLATIONS = {
  spreads: 'a bad release has reached a later wave',
  stuck: 'a good release has not reached a healthy site',
  misreported: 'a run has not reported exactly the sites that refused its key',
  mistyped: 'a mistyped name was accepted',
  rejected: 'a correct folder was refused',
  downgraded: 'a rollback has skipped the version that is running well',
  unrepaired: 'a rollback has chosen a version that is failing',
} as const
