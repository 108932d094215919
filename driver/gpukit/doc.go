// Package gpukit compares the driver's GPU measurements with nvidia-smi and with a load
// whose GPU use is known. It implements joule-gpu-kit, which runs on machines that have
// NVIDIA's driver but not Joule. It uses the same code as hostd: the probe and its client,
// the meter, and the reader of CDI specs.
//
// It changes nothing on the machine. A comparison that can't be made gets the verdict "not
// known", which counts as neither equal nor different.
package gpukit
