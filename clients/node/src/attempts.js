// The number of a job's delivery, from the counters that GETJOB and SHOW report.

'use strict';

/** @typedef {{ nacks: number, additionalDeliveries: number }} Counters */

/** Counts every time that the job was queued, also after a snooze or a failover. @param {Counters} counters */
const deliveryNumber = ({ nacks, additionalDeliveries }) => 1 + nacks + additionalDeliveries;

module.exports = { deliveryNumber };
