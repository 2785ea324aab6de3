package driver;

import java.util.Arrays;

/** The latencies of a row, in seconds. */
final class Times {
    private double[] all = new double[1 << 16];
    private int count;

    synchronized void add(double time) {
        if (count == all.length) all = Arrays.copyOf(all, 2 * count);
        all[count++] = time;
    }

    synchronized int count() {
        return count;
    }

    synchronized double millis(double share) {
        Arrays.sort(all, 0, count);
        return 1000 * all[(int) (count * share)];
    }
}
